{{- $label := include "ringleader.label" . | printf "{%s}" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ringleader.name" $ | quote }}
  labels: {{ $label }}
  {{- with include "ringleader.shards" . }}
  annotations: {ringleader/shards: {{ quote . }}}
  {{- end }}
spec:
  replicas: {{ .Values.size }} # before you lower this, run `ringleader cluster remove`
  serviceName: {{ include "ringleader.name" $ }}-peers
  # No node is ready alone, so the first pod must not keep the others from starting.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {{ $label }}
  template:
    {{- include "ringleader.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "ringleader.claim" .Values.data | nindent 8 }}
    {{- if .Values.backups.size }}
    - metadata:
        name: backups
        # By this label, a restore spares these volumes when it deletes the data.
        labels: {app.kubernetes.io/component: backups}
      spec:
        {{- include "ringleader.claim" .Values.backups | nindent 8 }}
    {{- end }}
