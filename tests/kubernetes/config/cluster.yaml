# lab.py creates the volumes of this class.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: disk
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
---
# lab.py adds one endpoint for each machine, and a pod asks only that of its own machine.
apiVersion: v1
kind: Service
metadata:
  name: dns
spec:
  clusterIP: 10.96.0.10
  internalTrafficPolicy: Local
  ports:
    - {name: dns, port: 53, protocol: UDP}
