{{/* The name of the StatefulSet, of the Service for clients, and of most other objects. */}}
{{- define "ringleader.name" -}}
{{ .Values.name | default .Release.Name }}
{{- end }}

{{/* The name of the Secret with the cluster's secret and the clients' password. */}}
{{- define "ringleader.secret" -}}
{{ .Values.existingSecret | default (include "ringleader.name" $) }}
{{- end }}

{{/*
The label of all objects, by which they also select the pods. Kubernetes cannot change the selector
of a StatefulSet, so a second label here would keep existing clusters from upgrading.
*/}}
{{- define "ringleader.label" -}}
app.kubernetes.io/name: {{ include "ringleader.name" $ | quote }}
{{- end }}

{{/* The label of the size check's pod, which the selectors of the nodes must not match. */}}
{{- define "ringleader.checkLabel" -}}
app.kubernetes.io/name: {{ include "ringleader.name" $ }}-size-check
{{- end }}

{{/* The names of the first three pods, or of all if there are fewer, separated by commas. */}}
{{- define "ringleader.firstPods" -}}
{{- range $ordinal := until (int (min 3 .Values.size)) }}
{{- if $ordinal }},{{ end }}{{ include "ringleader.name" $ }}-{{ $ordinal }}
{{- end }}
{{- end }}

{{/* What follows a pod's name in its DNS name. */}}
{{- define "ringleader.domain" -}}
{{ include "ringleader.name" $ }}-peers.$(NAMESPACE).svc{{ with .Values.datacenter.domain }}.{{ . }}{{ end }}
{{- end }}

{{/* The DNS names of the pods that create the cluster, separated by commas. */}}
{{- define "ringleader.peers" -}}
{{- $peers := .Values.datacenter.peers | default list }}
{{- if not $peers }}
{{- range splitList "," (include "ringleader.firstPods" .) }}
{{- $peers = append $peers (printf "%s.%s" . (include "ringleader.domain" $)) }}
{{- end }}
{{- end }}
{{- join "," $peers }}
{{- end }}

{{/*
The number of shards that the chart chose for an existing cluster, or nothing.

Only three pods create the cluster, and choose one shard. So an installation with more must name its
number. The StatefulSet of an earlier chart has it in an annotation, and a change would restart all
pods. secret.yaml says how `lookup` tells a render from a cluster.
*/}}
{{- define "ringleader.shards" -}}
{{- $isChosen := or .Values.restore (hasKey (.Values.env | default dict) "RINGLEADER_SHARDS") }}
{{- if not (or $isChosen .Values.class .Values.datacenter.peers) }}
{{- $found := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "ringleader.name" $) }}
{{- if $found }}
{{- dig "metadata" "annotations" "ringleader/shards" "" $found }}
{{- else if and (gt (int .Values.size) 3) (lookup "apps/v1" "StatefulSet" .Release.Namespace "") }}
{{- fail (printf "env.RINGLEADER_SHARDS is missing. With 1, only 3 of the %[1]d pods hold database 0, and it can be split later. With %[1]d, all do, and shards cannot be merged. But with several shards, MGET is not atomic, a pipeline is not ordered, and no pop is redelivered in database 0" (int .Values.size)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields that the node's container shares with the one that waits for a backup. */}}
{{- define "ringleader.container" -}}
image: {{ quote .Values.image }}
resources:
  # A node derives its own limits from the memory limit. A CPU limit would pause the
  # node, which causes elections.
  {{- if .Values.trial }}
  requests: {cpu: 50m, memory: 128Mi}
  {{- else }}
  requests: {cpu: {{ quote .Values.cpu }}, memory: {{ .Values.memory }}}
  {{- end }}
  limits: {memory: {{ .Values.memory }}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The specification of a claim, from the value `data` or `backups`. */}}
{{- define "ringleader.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end }}
