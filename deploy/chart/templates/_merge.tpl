{{/*
Merges the second of two maps into the first, and prints nothing. Helm's own `merge` would replace a
whole list, so nobody could add a volume or a variable. Helm drops a null from a parent chart's
values and with --reuse-values, so Kubernetes's {$patch: delete} also removes a field.
*/}}
{{- define "ringleader.merge" -}}
{{- $target := first . }}
{{- range $key, $new := last . }}
  {{- $old := get $target $key }}
  {{- if has (toJson $new) (list "null" `{"$patch":"delete"}`) }}
    {{- $_ := unset $target $key }}
  {{- else if and (kindIs "map" $old) (kindIs "map" $new) }}
    {{- include "ringleader.merge" (list $old $new) }}
  {{- else if and (kindIs "slice" $old) (kindIs "slice" $new) }}
    {{- range $entry := $new }}
      {{- include "ringleader.mergeEntry" (list $target $key $entry) }}
    {{- end }}
  {{- else }}
    {{- $_ := set $target $key (deepCopy $new) }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Takes a map, the key of one of its lists, and an entry. It merges the entry into the one with the
same path of a mount or the same name, or else appends it.
*/}}
{{- define "ringleader.mergeEntry" -}}
{{- $target := index . 0 }}
{{- $key := index . 1 }}
{{- $entry := index . 2 }}
{{- $same := dict }}
{{- if kindIs "map" $entry }}
  {{- $id := hasKey $entry "mountPath" | ternary "mountPath" "name" }}
  {{- range $old := get $target $key }}
    {{- if and (hasKey $entry $id) (eq (get $old $id) (get $entry $id)) }}
      {{- $same = $old }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if $same }}
  {{- include "ringleader.merge" (list $same $entry) }}
{{- else }}
  {{- $_ := set $target $key (append (get $target $key) (deepCopy $entry)) }}
{{- end }}
{{- end }}
