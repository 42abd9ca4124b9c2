{{- if .Values.monitoring.enabled }}
{{- $labels := merge (include "ringleader.label" . | fromYaml) .Values.monitoring.labels }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "ringleader.name" $ | quote }}
  labels: {{ toJson $labels }}
spec:
  # Only the headless Service has the port `http`. It also lists the pods that are not ready.
  selector:
    matchLabels: { {{- include "ringleader.label" . -}} }
  jobLabel: app.kubernetes.io/name
  endpoints:
    - port: http
      interval: 30s
      # The alerts name the instance, and a pod's address changes at each restart.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "ringleader.name" $ | quote }}
  labels: {{ toJson $labels }}
spec:
  {{- /* A release of the same name in another namespace has the same job. */}}
  {{- $job := printf "job=%q, namespace=%q" (include "ringleader.name" $) .Release.Namespace }}
  {{- .Files.Get "files/alerts.yml" | replace `job="ringleader"` $job | fromYaml | toYaml | nindent 2 }}
{{- end }}
