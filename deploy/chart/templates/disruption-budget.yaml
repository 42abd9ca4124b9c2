# When Kubernetes drains machines, it stops one pod at a time, so every shard keeps its majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ringleader.name" $ | quote }}
  labels: { {{- include "ringleader.label" . -}} }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{- include "ringleader.label" . -}} }
