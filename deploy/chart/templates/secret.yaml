{{- if not .Values.existingSecret }}
{{- $earlier := lookup "v1" "Secret" .Release.Namespace (include "ringleader.name" $) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "ringleader.name" $ | quote }}
  labels: { {{- include "ringleader.label" . -}} }
  # The volumes outlast `helm uninstall`, so their secret and password do too.
  annotations: {helm.sh/resource-policy: keep}
data:
  {{- if $earlier }}
  {{- toYaml $earlier.data | nindent 2 }}
  {{- else }}
  # This is the format of `ringleader secret`: 160 random bits in Base32.
  secret: {{ randBytes 20 | b64dec | b32enc | printf "rls1-%s" | b64enc }}
  password: {{ randAlphaNum 32 | b64enc }}
  {{- end }}
{{- end }}
