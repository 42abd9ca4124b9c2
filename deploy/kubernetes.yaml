# Three nodes in Kubernetes, without Helm. Set `image` below, and create the Secret `ringleader`
# first, as README.md in this folder shows. deploy/generate writes this file from the chart.
---
# When Kubernetes drains machines, it stops one pod at a time, so every shard keeps its majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "ringleader"
  labels: {app.kubernetes.io/name: "ringleader"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: "ringleader"}
---
# This Service gives each pod a DNS name. The nodes must find each other before any can be ready.
apiVersion: v1
kind: Service
metadata:
  name: ringleader-peers
  labels: {app.kubernetes.io/name: "ringleader"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: "ringleader"}
  ports:
    - {name: peer, port: 16379, targetPort: peer}
    - {name: http, port: 26379, targetPort: http}
---
# This Service leads clients to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: "ringleader"
  labels: {app.kubernetes.io/name: "ringleader"}
spec:
  selector: {app.kubernetes.io/name: "ringleader"}
  ports:
    - {name: client, port: 6379, targetPort: client}
    - {name: locks, port: 2181, targetPort: locks}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "ringleader"
  labels: {app.kubernetes.io/name: "ringleader"}
spec:
  replicas: 3 # before you lower this, run `ringleader cluster remove`
  serviceName: ringleader-peers
  # No node is ready alone, so the first pod must not keep the others from starting.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {app.kubernetes.io/name: "ringleader"}
  template:
    metadata:
      labels: {app.kubernetes.io/name: "ringleader"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Two pods on one machine could be the majority of a shard, so each needs its own machine.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: "ringleader"}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          # DoNotSchedule makes this a guarantee, but rules out machines that have no zone.
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: "ringleader"}
      containers:
        - name: ringleader
          image: "registry.example.com/ringleader:0.14.0"
          resources:
            # A node derives its own limits from the memory limit. A CPU limit would pause the
            # node, which causes elections.
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # These nodes create the cluster. The list stays as it is when you scale.
            - name: RINGLEADER_PEERS
              value: "ringleader-0.ringleader-peers.$(NAMESPACE).svc,ringleader-1.ringleader-peers.$(NAMESPACE).svc,ringleader-2.ringleader-peers.$(NAMESPACE).svc"
            # Kubernetes 1.35 and newer copy this label from the machine. Otherwise it is empty.
            - name: RINGLEADER_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            # The volume's top folder belongs to root, so the node could not make it private.
            - {name: RINGLEADER_DIR, value: /data/node}
            - {name: RINGLEADER_SECRET_FILE, value: /etc/ringleader/secret}
            - {name: RINGLEADER_PASSWORD_FILE, value: /etc/ringleader/password}
            # Without this port, a Redis Cluster client would list each key several times.
            - {name: RINGLEADER_SECOND_PORT, value: "6380"}
            # The status shows this address. A pod's name can lead to its old address for longer
            # than a session lasts.
            - {name: RINGLEADER_LOCKS_ADDRESS, value: "ringleader.$(NAMESPACE).svc:2181"}
            - {name: "RINGLEADER_TIMING_ELECTION_MS", value: "500"}
          ports:
            - {name: client, containerPort: 6379}
            - {name: second, containerPort: 6380}
            - {name: locks, containerPort: 2181}
            - {name: peer, containerPort: 16379}
            - {name: http, containerPort: 26379}
          # The node keeps accepting connections until every machine has taken it out of the Service.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          # /live does not depend on other nodes, so a node that waits for them is not restarted.
          startupProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900 # half an hour to read the data
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A rolling update and the disruption budget wait for this probe. /ready would pass before
          # the node has caught up. /health reports a replica that lags only after 5 s, so it must
          # pass for longer than that.
          readinessProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 1
            timeoutSeconds: 2
            successThreshold: 8
            failureThreshold: 5
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /etc/ringleader, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secret
          secret:
            secretName: "ringleader"
            defaultMode: 288 # 0440
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
