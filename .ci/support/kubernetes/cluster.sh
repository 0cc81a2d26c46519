# shellcheck shell=bash
# A Kubernetes cluster of five nodes without containers, inside the namespaces of isolated.sh.

host=10.255.0.1

start_api_server() {
  kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=$host --advertise-address=$host \
    --service-cluster-ip-range=10.96.0.0/16 --authorization-mode=RBAC --disable-admission-plugins=TaintNodesByCondition \
    --tls-cert-file=ca.pem --tls-private-key-file=ca.key --client-ca-file=ca.pem --service-account-issuer=https://$host \
    --service-account-key-file=ca.key --service-account-signing-key-file=ca.key >>api-server.log 2>&1 &
  echo $! >api-server.pid
  await "the API server is ready" kubectl get --raw /readyz
}

start_network() {
  mount -t tmpfs none /run
  ip address add $host/32 dev lo
  # Nothing responds behind this route.
  ip link add name void type veth peer name void-peer
  ip link set void up arp off
  ip link set void-peer up address 02:00:00:00:00:01
  ip route add 10.0.0.0/8 dev void src $host
  echo 1 >/proc/sys/net/ipv4/ip_forward
}

# start_cluster COREFILE_BLOCK
start_cluster() {
  start_network
  certificate ca /CN=ca -addext subjectAltName=IP:$host
  certificate admin /CN=admin/O=system:masters -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE
  export KUBECONFIG=$PWD/kubeconfig
  kubectl config set-cluster test --server=https://$host:6443 --certificate-authority=ca.pem
  kubectl config set-credentials test --client-certificate=admin.pem --client-key=admin.key
  kubectl config set-context test --cluster=test --user=test
  kubectl config use-context test
  start_etcd
  start_api_server
  local number
  for number in 1 2 3 4 5 6; do
    ((number > 5)) || printf -- '---\n%s\n' "{apiVersion: v1, kind: Node, metadata: {name: node$number, labels: {kubernetes.io/hostname: node$number,
      topology.kubernetes.io/zone: zone$number}}, status: {capacity: {cpu: 8, memory: 8Gi, pods: 100},
      addresses: [{type: InternalIP, address: 10.255.0.$number}]}}"
    printf -- '---\n%s\n' "{apiVersion: v1, kind: PersistentVolume, metadata: {name: volume$number},
      spec: {capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /unused}}}"
  done | kubectl create -f -
  local options=(--kubeconfig=kubeconfig --leader-elect=false --secure-port=0)
  kube-controller-manager "${options[@]}" --flex-volume-plugin-dir=plugins --controllers='*,-nodelifecycle,-nodeipam' >controllers.log 2>&1 &
  kube-scheduler "${options[@]}" >scheduler.log 2>&1 &
  # The size of the connection table is the machine's, and stays as it is.
  kube-proxy --kubeconfig=kubeconfig --hostname-override=node1 --proxy-mode=nftables --conntrack-max-per-core=0 >proxy.log 2>&1 &
  printf 'cluster.local {\n kubernetes {\n kubeconfig kubeconfig test\n }\n}\n%s\n' "$1" >Corefile
  coredns >coredns.log 2>&1 &
  # The pods' user may not be able to read the original.
  cp --remove-destination "$(realpath bin/lictor)" bin/lictor
  echo 0 >start-delay
  python3 "$(dirname "${BASH_SOURCE[0]}")/kubelet.py" $host >kubelet.log 2>&1 &
}
