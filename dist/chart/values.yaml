image:
  # Build it from dist/Containerfile, and push it to your registry.
  repository: lictor
  # By default the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Such as [{name: registry}].
  pullSecrets: []

# The Secret of `lictor secure init -secret`. By default it has the name of the release.
secret: ""

# Of all objects and pods.
commonLabels: {}

# Of all pods. Set the three numbers to null where the platform assigns them.
securityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001

server:
  # A change restarts no server. See "Scale the servers" in docs/kubernetes.md.
  replicas: 3
  # false lets servers share a node, as in a test cluster.
  separateNodes: true
  # Whether the Service RELEASE-dns answers without a quorum. With true, a server that is cut off also stays in the Services.
  # If null, `helm upgrade` keeps the installed behaviour; a new installation, `helm template` and Argo CD get false.
  # A change restarts the servers. See "Readiness" in docs/kubernetes.md.
  readyWithoutQuorum: null
  # Kubernetes refuses later changes of these two.
  storage: 10Gi
  storageClass: ""
  # More agent configuration. It is part of the pods' command, so it must hold no secrets.
  config: {}
  # More flags. Unlike in `config`, $(NAME) is replaced by a variable of `extraEnv`.
  args: []
  # The values from here on also exist under `client`, `sync` and `tokens`.
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  # Of the pods.
  annotations: {}
  labels: {}
  # Added to the rules that keep the servers apart. A list under `podAntiAffinity` replaces the chart's list of that name.
  affinity: {}
  topologySpreadConstraints: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  serviceAccount:
    # An account that exists already. Otherwise the chart creates one for the servers, the sync, and pods with annotations here.
    name: ""
    annotations: {}

# The servers' HTTPS API and web UI (8501), and gRPC with TLS (8503). The other Services take the same values, except `serverPort`.
api:
  type: ClusterIP
  # Whether it also has the port at which invited agents join (8300). If null, only a ClusterIP without `externalIPs` has it.
  serverPort: null
  clusterIP: ""
  annotations: {}
  labels: {}
  # By port: `https`, `grpc` and `server` here, `https` in `sharedPort`, and `dns` in the other two.
  nodePorts: {}
  # As in a Service, also: externalIPs, externalTrafficPolicy, ipFamilies, ipFamilyPolicy, loadBalancerClass, loadBalancerIP
  # and trafficDistribution.
  loadBalancerSourceRanges: []

# The Service RELEASE-shared (8511), at which applications register without an agent.
sharedPort:
  # Switches it on. The servers run the applications' checks only here, such as in 10.244.0.0/16:8000-8999.
  # A change restarts the servers. See "Register without a sidecar" in docs/kubernetes.md.
  networks: []

# The DNS (53) of the servers that are ready: see `server.readyWithoutQuorum`. It needs no token.
dns:
  type: ClusterIP
  # CoreDNS forwards only to addresses, so choose a free one of the cluster's Service range.
  clusterIP: ""
  annotations: {}

# The DNS of all servers, for the time without a quorum.
dnsFallback:
  clusterIP: ""

# A client agent on each node, behind a Service that keeps requests on their node.
client:
  enabled: false
  config: {}
  args: []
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
  # After a change, remove the former node: see "Failures" in docs/kubernetes.md.
  nodeName: k8s-sync
  # The service names that it may write. An account that may annotate a Service can claim any of them.
  servicePrefixes: [""]
  # Syncs only these namespaces, with a Role in each.
  namespaces: []
  # Lets it read Nodes, for NodePort Services and the regions of pods. With false and `namespaces`, it gets no ClusterRole,
  # and cannot recognize its cluster: an existing sync then needs a new `nodeName`.
  readNodes: true
  # More flags, such as -annotated-only.
  args: []
  resources:
    requests: {cpu: 20m, memory: 64Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  annotations: {}

# The Job that creates the tokens of the client agents and of the sync. By default it is scheduled as the servers are.
tokens: {}

# Limits who may connect to the pods. The lists hold peers of a NetworkPolicy, such as {ipBlock: {cidr: 10.0.0.0/16}}.
networkPolicy:
  enabled: false
  # Who may use the API, the shared port, gRPC, DNS and metrics; anyone if it is empty. Include CoreDNS and Prometheus.
  clients: []
  # Invited pods, other agents, and servers of other datacenters, such as
  # {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}}}. The pods of this release need no entry.
  members: []

# For the Prometheus Operator. Enabling it restarts the agents.
serviceMonitor:
  enabled: false
  # A Secret whose key `token` has a token with agent:read, and with service:read and node:read for the names in alerts.
  tokenSecret: ""
  # A name in the servers' certificate; by default RELEASE.NAMESPACE.svc.
  serverName: ""
  interval: ""
  labels: {}
