image:
  # Build it from dist/Containerfile, and push it to your registry.
  repository: lictor
  # By default the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The Secret of `lictor secure init -secret`. By default it has the name of the release.
secret: ""

# Of all pods. Set the three numbers to null where the platform assigns them.
securityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001

server:
  # Before you lower it, see "Remove a server" in docs/kubernetes.md.
  replicas: 3
  # false lets servers share a node, as in a test cluster.
  separateNodes: true
  # Kubernetes refuses later changes of these two.
  storage: 10Gi
  storageClass: ""
  # More agent configuration. It is part of the pods' command, so it must hold no secrets.
  config: {}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  annotations: {}

# The servers' HTTPS API and web UI (8501), and gRPC with TLS (8503).
api:
  type: ClusterIP
  clusterIP: ""
  annotations: {}

# The servers' DNS (53). It needs no token.
dns:
  type: ClusterIP
  # CoreDNS forwards only to addresses, so choose a free one of the cluster's Service range.
  clusterIP: ""
  annotations: {}

# A client agent on each node, behind a Service that keeps requests on their node.
client:
  enabled: false
  config: {}
  resources:
    requests: {cpu: 20m, memory: 48Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  annotations: {}

# Runs `lictor sync kubernetes`.
sync:
  enabled: false
  # One is active.
  replicas: 2
  # After a change, remove the former node: see "Failures" in docs/kubernetes-sync.md.
  nodeName: k8s-sync
  # The service names that it may write. An account that may annotate a Service can claim any of them.
  servicePrefixes: [""]
  # Lets it read Nodes, which NodePort Services need.
  readNodes: true
  # More flags, such as -allow-namespace=shop.
  args: []
  resources:
    requests: {cpu: 20m, memory: 64Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  annotations: {}
