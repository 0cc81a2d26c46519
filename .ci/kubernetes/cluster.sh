# shellcheck shell=bash disable=SC2154
# A Kubernetes cluster inside the namespaces of isolated.sh. Source it after image.sh. The script's own network namespace has the
# control plane and CoreDNS, and routes between the nodes, each of which runs a kubelet and containerd: see node.sh.

host=10.255.0.1
# The machine's ID for root in the nodes.
node_root=200000

# Whether the machine lets a user namespace mount what a node needs.
allows_nodes() {
  unshare --map-root-user --net --mount --pid --cgroup --fork --mount-proc sh -ec \
    'mount -t sysfs none /sys; mount -t cgroup2 none /sys/fs/cgroup; test -w /sys/fs/cgroup; ip link add type veth; nft add table test'
}

# derive_image NAME BASE FILE PATH [ENTRYPOINT]: saves BASE with one more file as registry.example.com/NAME.
derive_image() {
  local container
  container=$(buildah from --pull-never "$2")
  buildah copy --quiet --chmod 755 "$container" "$3" "$4"
  [[ $# == 4 ]] || buildah config --entrypoint "$5" "$container"
  buildah commit --quiet --rm "$container" "docker-archive:$tools/containers/${1/:/-}.tar:registry.example.com/$1"
}

# build_images BINARY [RELEASED]
build_images() {
  local version
  version=$(sed -n 's/^appVersion: //p' "$ci/../dist/chart/Chart.yaml")
  archive_image "$1" "registry.example.com/lictor:$version"
  [[ -z ${2-} ]] || derive_image lictor:released "$LICTOR_IMAGE" "$2" /usr/bin/lictor
  derive_image pause:1.0 scratch /bin/busybox /bin/busybox '["/bin/busybox", "sleep", "1d"]'
  # Like most programs, it takes a while to start, and stops at once.
  derive_image web:1.0 scratch /bin/busybox /bin/busybox \
    '["/bin/busybox", "sh", "-c", "trap exit TERM; hostname >index.html; sleep 3; httpd -f -p 8080 & wait"]'
}

start_api_server() {
  start_process api-server kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=$host --advertise-address=$host \
    --service-cluster-ip-range=10.96.0.0/16 --authorization-mode=RBAC --tls-cert-file=ca.pem --tls-private-key-file=ca.key \
    --client-ca-file=ca.pem --service-account-issuer=https://$host --service-account-key-file=ca.key \
    --service-account-signing-key-file=ca.key --kubelet-client-certificate=admin.pem --kubelet-client-key=admin.key \
    --kubelet-preferred-address-types=InternalIP
  await "the API server is ready" kubectl get --raw /readyz
}

start_network() {
  ip address add $host/32 dev lo
  # Nothing responds behind this route.
  ip link add name void type veth peer name void-peer
  ip link set void up arp off
  ip link set void-peer up address 02:00:00:00:00:01
  ip route add 10.0.0.0/8 dev void src $host
  echo 1 >/proc/sys/net/ipv4/ip_forward
}

has_own_namespace() { [[ $(readlink "/proc/$1/ns/$2") != "$(readlink "/proc/$$/ns/$2")" ]]; }

# Creates what the nodes share: their files, their user namespace and their cgroup.
prepare_nodes() {
  mkdir -p nodes/bin
  # Their user may not be able to read the originals.
  cp "$tools"/nodes/bin/{kubelet,kube-proxy} "$tools"/nodes/lib/cni/{ptp,host-local,loopback} "$ci/kubernetes/node.sh" nodes/bin
  cp ca.pem kubeconfig "$tools"/containers/*.tar nodes
  chown -R $node_root nodes
  unshare --user sleep infinity &
  user_namespace=$!
  await "the nodes have a user namespace" has_own_namespace $user_namespace user
  echo "0 $node_root 65536" | tee /proc/$user_namespace/{uid,gid}_map
  mount -t tmpfs none /run
  mkdir /run/cgroups
  mount -t cgroup2 none /run/cgroups
  cgroup=$(mktemp -d /run/cgroups/lictor-test-XXXXXX)
  trap 'status=$?; remove_cgroup "$cgroup"; finish $status' EXIT
}

# start_nodes NUMBER...
start_nodes() {
  local number name volume
  for number; do
    name=node$number
    mkdir "$name" "$cgroup/$name"
    chown -R $node_root:$node_root "$name" "$cgroup/$name"
    (
      echo $BASHPID >"$cgroup/$name/cgroup.procs"
      cd "$name" || exit
      exec nsenter --user --target "$user_namespace" unshare --net --mount --pid --ipc --uts --cgroup --fork --kill-child --mount-proc \
        tini -- ../nodes/bin/node.sh "$number"
    ) >"$name.log" 2>&1 &
    # The cgroup ends it, which the shell need not report.
    disown
    await "$name has a network namespace" has_own_namespace $! net
    ip link add name "$name" type veth peer name eth0 netns $!
    ip link set "$name" up
    ip route add "10.255.0.1$number" dev "$name" src $host
    ip route add "10.244.$number.0/24" via "10.255.0.1$number" dev "$name" src $host onlink
    for volume in {1..5}; do
      printf -- '---\n%s\n' "{apiVersion: v1, kind: PersistentVolume, metadata: {name: $name-$volume}, spec: {storageClassName: local,
        capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce], local: {path: /var/lib/volumes/$volume}, nodeAffinity: {required:
        {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$name]}]}]}}}}"
    done | kubectl create -f -
  done
  for number; do await "node$number is ready" kubectl wait --for=condition=Ready "node/node$number"; done
}

# start_cluster COREFILE_BLOCK
start_cluster() {
  start_network
  certificate ca /CN=ca -addext subjectAltName=IP:$host,IP:10.96.0.1
  certificate admin /CN=admin/O=system:masters -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE
  export KUBECONFIG=$PWD/kubeconfig
  kubectl config set-cluster test --server=https://$host:6443 --certificate-authority=ca.pem --embed-certs
  kubectl config set-credentials test --client-certificate=admin.pem --client-key=admin.key --embed-certs
  kubectl config set-context test --cluster=test --user=test
  kubectl config use-context test
  start_etcd
  start_api_server
  local options=(--kubeconfig=kubeconfig --leader-elect=false --secure-port=0)
  kube-controller-manager "${options[@]}" --flex-volume-plugin-dir=plugins --root-ca-file=ca.pem >controllers.log 2>&1 &
  kube-scheduler "${options[@]}" >scheduler.log 2>&1 &
  printf 'cluster.local {\n kubernetes {\n kubeconfig kubeconfig test\n }\n}\n%s\n' "$1" >Corefile
  coredns >coredns.log 2>&1 &
  kubectl create -f - <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
END
  prepare_nodes
  start_nodes 1 2 3
  # This script reaches Services through the first node's kube-proxy.
  ip route add 10.96.0.0/16 via 10.255.0.11 dev node1 src $host onlink
}
