# The values of the chart, with their defaults. ../README.md shows how to use them.

# The name of the StatefulSet, its Services and its Secret. By default, it is the release's name.
# It cannot change later.
name: ""
# The image of the nodes, such as registry.example.com/ringleader:0.14.0. It is required.
image: ""
# The Secrets with which Kubernetes logs in to the image's registry, such as [{name: registry}].
imagePullSecrets: []

# The number of pods. A new cluster has one shard, or one for each pod if there are more than three.
# Before you lower it, run `ringleader cluster remove`.
size: 3
# For a trial, the pods may share a machine, and they request almost no CPU and memory.
# The loss of that machine can then lose all data.
trial: false

# The CPUs that each pod requests.
cpu: 1
# The memory that each pod requests, which is also its limit. Plan for a fifth of it as data.
memory: 2Gi
# The machines on which the pods may run, as in the fields of a pod with these names.
nodeSelector: {}
tolerations: []
# Further fields of the pods, under `metadata` and `spec`, such as labels, a user or a volume.
# They are merged into the chart's own, and the value {$patch: delete} removes a field. An entry of a
# list is added, or merged into the one with its `name`, or with its `mountPath` for a mount.
# The node's container has the name `ringleader`.
podTemplate: {}

# Each pod's volume for its data. Without a storage class, it gets the default one.
data:
  size: 10Gi
  storageClass: ""
# With a size, each pod gets a second volume, and the first three pods take a backup every day.
backups:
  size: ""
  storageClass: ""
# The pods of a new cluster wait until you have copied a backup to them, and begin with its data.
restore: false

# The name of your own Secret with the keys `secret` and `password`. By default, the Secret has the
# name of the StatefulSet, and `helm install` creates it if it is missing. A render contains no
# Secret, so create it yourself for a tool that only renders the chart, such as Argo CD.
existingSecret: ""

tls:
  # The name of a Secret with the keys tls.crt, tls.key and ca.crt. Clients must then use TLS.
  secretName: ""
  # Clients without TLS are served too, so that you can move them one after another.
  allowPlain: false

# The class to replicate instead of the store, such as counter:Counter. It must be in the image.
class: ""
# The arguments of the container, such as [serve, --upgrade] to convert the objects of a class.
args: []

# For a cluster in several datacenters, install the chart once in each of them.
datacenter:
  # The name of this datacenter.
  name: ""
  # The DNS names of the pods that create the cluster. They are the same in all datacenters.
  peers: []
  # What follows `.svc.` in the names of this datacenter's pods, if the others need that to find them.
  domain: ""

# Further settings of the nodes. docs/reference/environment.md lists them.
env:
  # On shared CPUs, the default of 150 ms causes needless elections.
  RINGLEADER_TIMING_ELECTION_MS: "500"

# Limits who can connect to the pods. Each list has the entries of a NetworkPolicy's `from`.
networkPolicy:
  enabled: false
  # Who can reach the ports for clients. By default, these are all pods of the namespace.
  clients:
    - podSelector: {}
  # Who can reach the HTTP port, such as Prometheus.
  monitoring: []
  # The pods of the other datacenters, which can reach all ports.
  peers: []

# Creates a ServiceMonitor, and a PrometheusRule with ringleader's alerts. Both need the Prometheus
# Operator.
monitoring:
  enabled: false
  # The labels by which your Prometheus selects them.
  labels: {}
