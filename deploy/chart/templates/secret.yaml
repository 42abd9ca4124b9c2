{{- /*
Credentials are made once, by a `helm install` that sees that the cluster has none. The Secret is a
hook, so it is in no revision's manifest, and no upgrade, rollback or uninstall touches it.

A render cannot see whether there are credentials, so it gets no Secret. Only there is the result of
`lookup` empty for a list: a cluster answers with a list even if that has no items.
The Secret has no label, so that a tool which prunes the other objects by theirs spares it.
*/}}
{{- $name := include "ringleader.secret" $ }}
{{- if not .Values.existingSecret }}
{{- $found := lookup "v1" "Secret" .Release.Namespace $name }}
{{- if $found }}
{{- if not (dig "data" "secret" "" $found) }}
{{- fail (printf "The Secret %s exists, but has no key `secret`. Add the keys `secret` and `password`, or set `name` or `existingSecret`." $name) }}
{{- end }}
{{- else if lookup "v1" "Secret" .Release.Namespace "" }}
{{- if .Release.IsUpgrade }}
{{- fail (printf "The Secret %s is missing. Create it with the secret and the password that the nodes use, or set `existingSecret`." $name) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ quote $name }}
  annotations: {helm.sh/hook: pre-install}
data:
  # This is the format of `ringleader secret`: 160 random bits in Base32.
  secret: {{ randBytes 20 | b64dec | b32enc | printf "rls1-%s" | b64enc }}
  password: {{ randAlphaNum 32 | b64enc }}
{{- end }}
{{- end }}
