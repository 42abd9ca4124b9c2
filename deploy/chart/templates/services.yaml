# This Service gives each pod a DNS name. The nodes must find each other before any can be ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ringleader.name" $ }}-peers
  labels: { {{- include "ringleader.label" . -}} }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { {{- include "ringleader.label" . -}} }
  ports:
    - {name: peer, port: 16379, targetPort: peer}
    - {name: http, port: 26379, targetPort: http}
---
# This Service leads clients to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ringleader.name" $ | quote }}
  labels: { {{- include "ringleader.label" . -}} }
spec:
  selector: { {{- include "ringleader.label" . -}} }
  ports:
    - {name: client, port: 6379, targetPort: client}
    {{- if not .Values.class }}
    - {name: locks, port: 2181, targetPort: locks}
    {{- end }}
