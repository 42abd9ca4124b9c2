{{- /* A hook that refuses a `size` which would stop members. files/check-size.py has the rule. */}}
{{- $name := include "ringleader.name" $ }}

{{- /* Any revision can become the target of a rollback, but most upgrades need no check. */}}
{{- $hooks := "pre-rollback,pre-upgrade" }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if le (int .spec.replicas) (int $.Values.size) }}
{{- $hooks = "pre-rollback" }}
{{- end }}
{{- end }}

{{- /* The pod runs where and as whom the nodes run, but it may share a machine with one. */}}
{{- $pod := include "ringleader.pod" . | fromYaml }}
{{- $labels := merge (include "ringleader.checkLabel" . | fromYaml) $pod.metadata.labels }}
{{- $spec := omit $pod.spec "initContainers" "volumes" "affinity" "topologySpreadConstraints" }}
{{- with dig "affinity" "nodeAffinity" nil $pod.spec }}
{{- $_ := set $spec "affinity" (dict "nodeAffinity" .) }}
{{- end }}
{{- $container := pick (first $spec.containers) "image" "imagePullPolicy" "securityContext" }}
{{- $amounts := dict "cpu" "200m" "memory" "64Mi" }}
{{- $service := printf "%s-peers" $name }}
{{- $_ := set $container "name" "size-check" }}
{{- $_ := set $container "resources" (dict "requests" $amounts "limits" $amounts) }}
{{- $_ := set $container "command" (list "python3" "-I" "-c" (.Files.Get "files/check-size.py")) }}
{{- $_ := set $container "args" (list $name (toString (int .Values.size)) $service "26379") }}
{{- $_ := set $spec "containers" (list $container) }}
{{- $_ := set $spec "restartPolicy" "Never" }}
{{- $template := dict "metadata" (dict "labels" $labels) "spec" $spec | toYaml }}
apiVersion: batch/v1
kind: Job
metadata:
  # `kubectl apply` takes this hook for a plain Job, which it could not change under the same name.
  name: {{ $name }}-check-{{ sha256sum $template | trunc 4 }}
  labels: { {{- include "ringleader.checkLabel" . -}} }
  annotations:
    helm.sh/hook: {{ $hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 300
  ttlSecondsAfterFinished: 3600
  template:
    {{- $template | nindent 4 }}
