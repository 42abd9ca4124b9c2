{{/* The template of a node's pod, before the value `podTemplate` is merged into it. */}}
{{- define "ringleader.plainPod" -}}
{{- $label := include "ringleader.label" . | printf "{%s}" -}}
metadata:
  labels: {{ $label }}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 30
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets: {{ toJson . }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{ toJson . }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{ toJson . }}
  {{- end }}
  {{- if not .Values.trial }}
  # Two pods on one machine could be the majority of a shard, so each needs its own machine.
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{ $label }}
  {{- end }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      # DoNotSchedule makes this a guarantee, but rules out machines that have no zone.
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{ $label }}
  {{- if .Values.restore }}
  initContainers:
    - name: restore
      {{- include "ringleader.container" . | nindent 6 }}
      command: [sh, -c, {{ .Files.Get "files/wait-for-backup.sh" | quote }}]
      env:
        - {name: PEERS, value: {{ include "ringleader.peers" . | quote }}}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
  {{- end }}
  containers:
    - name: ringleader
      {{- include "ringleader.container" . | nindent 6 }}
      {{- with .Values.args }}
      args: {{ toJson . }}
      {{- end }}
      env:
        - name: NAMESPACE
          valueFrom:
            fieldRef: {fieldPath: metadata.namespace}
        # These nodes create the cluster. The list stays as it is when you scale.
        - name: RINGLEADER_PEERS
          value: {{ include "ringleader.peers" . | quote }}
        {{- with include "ringleader.shards" . }}
        - {name: RINGLEADER_SHARDS, value: {{ quote . }}}
        {{- end }}
        # Kubernetes 1.35 and newer copy this label from the machine. Otherwise it is empty.
        - name: RINGLEADER_ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        {{- if .Values.datacenter.name }}
        - name: POD
          valueFrom:
            fieldRef: {fieldPath: metadata.name}
        - {name: RINGLEADER_HOST, value: "$(POD).{{ include "ringleader.domain" . }}"}
        - {name: RINGLEADER_DC, value: {{ quote .Values.datacenter.name }}}
        {{- end }}
        # The volume's top folder belongs to root, so the node could not make it private.
        - {name: RINGLEADER_DIR, value: /data/node}
        - {name: RINGLEADER_SECRET_FILE, value: /etc/ringleader/secret}
        {{- if .Values.class }}
        - {name: RINGLEADER_CLASS, value: {{ quote .Values.class }}}
        {{- else }}
        - {name: RINGLEADER_PASSWORD_FILE, value: /etc/ringleader/password}
        # Without this port, a Redis Cluster client would list each key several times.
        - {name: RINGLEADER_SECOND_PORT, value: "6380"}
        # The status shows this address. A pod's name can lead to its old address for longer
        # than a session lasts.
        - {name: RINGLEADER_LOCKS_ADDRESS, value: "{{ include "ringleader.name" $ }}.$(NAMESPACE).svc:2181"}
        {{- end }}
        {{- if .Values.tls.secretName }}
        - {name: RINGLEADER_TLS_CERT, value: /etc/ringleader-tls/tls.crt}
        - {name: RINGLEADER_TLS_KEY, value: /etc/ringleader-tls/tls.key}
        - {name: RINGLEADER_TLS_CA, value: /etc/ringleader-tls/ca.crt}
        - {name: RINGLEADER_TLS_CLIENTS, value: "true"}
        {{- end }}
        {{- if .Values.tls.allowPlain }}
        - {name: RINGLEADER_TLS_ALLOW_PLAIN, value: "true"}
        {{- end }}
        {{- if .Values.backups.size }}
        - {name: RINGLEADER_BACKUP_NODES, value: {{ include "ringleader.firstPods" . | quote }}}
        - {name: RINGLEADER_BACKUP_DIR, value: /backups}
        {{- end }}
        {{- if .Values.restore }}
        - {name: RINGLEADER_RESTORE, value: /data/restore.backup}
        {{- end }}
        {{- range $name, $value := .Values.env }}
        - {name: {{ quote $name }}, value: {{ quote $value }}}
        {{- end }}
      ports:
        - {name: client, containerPort: 6379}
        {{- if not .Values.class }}
        - {name: second, containerPort: 6380}
        - {name: locks, containerPort: 2181}
        {{- end }}
        - {name: peer, containerPort: 16379}
        - {name: http, containerPort: 26379}
      # The node keeps accepting connections until every machine has taken it out of the Service.
      lifecycle:
        preStop:
          sleep: {seconds: 5}
      # /live does not depend on other nodes, so a node that waits for them is not restarted.
      startupProbe:
        httpGet: {path: /live, port: http}
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 900 # half an hour to read the data
      livenessProbe:
        httpGet: {path: /live, port: http}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      # A rolling update and the disruption budget wait for this probe. /ready would pass before
      # the node has caught up. /health reports a replica that lags only after 5 s, so it must
      # pass for longer than that.
      readinessProbe:
        httpGet: {path: /health, port: http}
        periodSeconds: 1
        timeoutSeconds: 2
        successThreshold: 8
        failureThreshold: 5
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: secret, mountPath: /etc/ringleader, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        {{- if .Values.tls.secretName }}
        - {name: tls, mountPath: /etc/ringleader-tls, readOnly: true}
        {{- end }}
        {{- if .Values.backups.size }}
        - {name: backups, mountPath: /backups}
        {{- end }}
  volumes:
    - name: secret
      secret:
        secretName: {{ include "ringleader.secret" $ | quote }}
        defaultMode: 288 # 0440
    - name: tmp
      emptyDir: {}
    {{- with .Values.tls.secretName }}
    - name: tls
      secret:
        secretName: {{ quote . }}
        defaultMode: 288
        # If the Secret lacks one of these keys, the pod's events say which.
        items:
          - {key: tls.crt, path: tls.crt}
          - {key: tls.key, path: tls.key}
          - {key: ca.crt, path: ca.crt}
    {{- end }}
{{- end }}

{{/* The template of a node's pod. It keeps its comments unless something is merged into it. */}}
{{- define "ringleader.pod" -}}
{{- if .Values.podTemplate }}
{{- $pod := include "ringleader.plainPod" . | fromYaml }}
{{- include "ringleader.merge" (list $pod .Values.podTemplate) }}
{{- toYaml $pod }}
{{- else }}
{{- include "ringleader.plainPod" . }}
{{- end }}
{{- end }}
