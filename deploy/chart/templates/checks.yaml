{{- /* Refuses values that do not fit each other. values.schema.json checks each value alone. */}}
{{- with .Values }}

{{- if not .image }}
{{- fail "Set `image`. There is no published image, so build one, and push it to your registry." }}
{{- end }}

{{- if not (or $.Chart.IsRoot .name) }}
{{- fail "Set `name` in a subchart, or its objects would get the names of its parent's." }}
{{- end }}
{{- if eq (toString .enabled) "false" }}
{{- fail "`enabled: false` works only as the `condition` of a parent chart." }}
{{- end }}
{{- /* A Service's name begins with a letter, and a StatefulSet adds 11 characters in a label. */}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" (include "ringleader.name" $)) }}
{{- fail "Set `name` to at most 52 small letters, digits and hyphens, beginning with a letter." }}
{{- end }}

{{- if .datacenter.name }}
{{- if not .datacenter.peers }}
{{- fail "Set `datacenter.peers` to the DNS names of the pods that create the cluster." }}
{{- end }}
{{- if not .existingSecret }}
{{- fail "Set `existingSecret`, because all datacenters need the same secret and password." }}
{{- end }}
{{- if and .networkPolicy.enabled (not .networkPolicy.peers) }}
{{- fail "Set `networkPolicy.peers`, or the other datacenters cannot reach this one." }}
{{- end }}
{{- else if or .datacenter.peers .datacenter.domain }}
{{- fail "Set `datacenter.name`, or remove the other values of `datacenter`." }}
{{- else if lt (int .size) 3 }}
{{- fail "`size` must be at least 3. To run three pods on one machine, set `trial: true`." }}
{{- end }}

{{- if and .tls.allowPlain (not .tls.secretName) }}
{{- fail "`tls.allowPlain` needs `tls.secretName`." }}
{{- end }}
{{- if and .backups.storageClass (not .backups.size) }}
{{- fail "`backups.storageClass` needs `backups.size`." }}
{{- end }}
{{- if and .class .tls.secretName }}
{{- fail "Remove `tls`. The clients of a class always use TLS, by their token." }}
{{- end }}
{{- if and .class .backups.size }}
{{- fail "Remove `backups`. Only the store takes backups on a schedule, and a class does not." }}
{{- end }}

{{- $addresses := "PEERS|NODE|HOST|DC|ZONE|LOCKS_ADDRESS|(CLIENT|SECOND|LOCKS|PEER|HTTP)_PORT" }}
{{- $files := "DIR|CLASS|RESTORE|BACKUP_(NODES|DIR)|(SECRET|PASSWORD)(_FILE)?|TLS_.*" }}
{{- $added := .podTemplate | default dict }}{{- /* --reuse-values may lack it */}}
{{- $variables := keys (.env | default dict) }}
{{- range $container := dig "spec" "containers" list $added }}
{{- if eq $container.name "ringleader" }}
{{- range $container.env }}
{{- $variables = append $variables .name }}
{{- end }}
{{- end }}
{{- end }}
{{- range $name := $variables }}
{{- if regexMatch (printf "^(NAMESPACE|POD|RINGLEADER_(%s|%s))$" $addresses $files) $name }}
{{- fail (printf "Remove %s from `env`, because the chart derives it from other values." $name) }}
{{- end }}
{{- end }}

{{- if hasKey (dig "metadata" "labels" dict $added) "app.kubernetes.io/name" }}
{{- fail "Remove the label app.kubernetes.io/name from `podTemplate`, because it selects the pods." }}
{{- end }}
{{- if include "ringleader.pod" $ | contains "$patch" }}
{{- fail "In `podTemplate`, only `{$patch: delete}` works, and only as the whole value of a field." }}
{{- end }}

{{- end }}
