{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ringleader.name" $ | quote }}
  labels: { {{- include "ringleader.label" . -}} }
spec:
  podSelector:
    matchLabels: { {{- include "ringleader.label" . -}} }
  policyTypes: [Ingress]
  ingress:
    # The nodes reach all ports of each other, which commands such as `ringleader backup` need.
    - from:
        - podSelector:
            matchLabels: { {{- include "ringleader.label" . -}} }
        {{- range .Values.networkPolicy.peers }}
        - {{ toJson . }}
        {{- end }}
    # The size check asks the nodes which pods are members.
    - from:
        - podSelector:
            matchLabels: { {{- include "ringleader.checkLabel" . -}} }
      ports: [{port: 26379}]
    {{- /* A rule with an empty `from` would admit everybody, so an empty list gets no rule. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports: [{port: 6379}, {port: 6380}, {port: 2181}]
    {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - from: {{ toJson . }}
      ports: [{port: 26379}]
    {{- end }}
{{- end }}
