#!/usr/bin/env bash
# node.sh NUMBER: a node in Kubernetes' rootless mode. Only for cluster.sh, which runs it in its own namespaces and directory.
set -euo pipefail
[[ $(</proc/self/uid_map) =~ ^\ *0\ +[1-9] ]] || { echo "a kubelet outside a user namespace would change the machine's settings" >&2; exit 2; }
name=node$1 address=10.255.0.1$1 host=10.255.0.1 files=$(realpath ../nodes)
export PATH=$files/bin:/usr/sbin:/usr/bin

hostname "$name"
mount -t tmpfs none /run
mount -t sysfs none /sys
mount -t cgroup2 none /sys/fs/cgroup
mkdir -p lib/volumes/{1..5} log cni
mount --bind lib /var/lib
mount --bind log /var/log
mount --make-rshared /

until ip link set eth0 up 2>/dev/null; do sleep 0.1; done
ip link set lo up
ip address add "$address/32" dev eth0
ip route add default via $host dev eth0 onlink
echo 1 >/proc/sys/net/ipv4/ip_forward

cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.$1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
disable_cgroup = true
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
sandbox_image = "registry.example.com/pause:1.0"
cni = { bin_dir = "$files/bin", conf_dir = "$PWD/cni" }
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
authentication: {webhook: {enabled: false}, x509: {clientCAFile: $files/ca.pem}}
authorization: {mode: AlwaysAllow}
cgroupsPerQOS: false
enforceNodeAllocatable: []
oomScoreAdj: 0
failSwapOn: false
makeIPTablesUtilChains: false
volumePluginDir: /var/lib/plugins
clusterDNS: [$host]
clusterDomain: cluster.local
resolvConf: ""
# A changed Secret reaches its pods within this time.
syncFrequency: 10s
# The machine's disk may be nearly full, and no image can be pulled again.
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
END

containerd --config containerd.toml >containerd.log 2>&1 &
until ctr version >/dev/null 2>&1; do sleep 0.1; done
for image in "$files"/*.tar; do ctr --namespace k8s.io images import "$image"; done
# The connection table and its timeouts are the machine's, and stay as they are.
kube-proxy --kubeconfig="$files/kubeconfig" --proxy-mode=nftables --cluster-cidr=10.244.0.0/16 --oom-score-adj=0 \
  --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 >proxy.log 2>&1 &
exec kubelet --config=kubelet.yaml --kubeconfig="$files/kubeconfig" --node-ip="$address" \
  --node-labels="topology.kubernetes.io/zone=zone$1" >kubelet.log 2>&1
