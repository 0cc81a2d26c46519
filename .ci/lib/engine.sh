#!/usr/bin/env bash
# engine.sh COMMAND...: prepares new namespaces for a container engine, and runs the command in them. Nothing that the engine writes
# reaches the machine's own directories. The node's address is 10.99.0.1. Only for scripts that have left the machine's network.
set -euo pipefail
if [[ -z ${TEST_CGROUP-} ]]; then
  TEST_CGROUP=/lictor-test-$RANDOM$RANDOM exec unshare --net --mount --pid --ipc --uts --cgroup --fork --kill-child --mount-proc \
    tini -- "$0" "$@"
fi

hostname host1
ip link set lo up
ip link add node type veth peer name peer
ip address add 10.99.0.1/24 dev node
ip link set node up
ip link set peer up
# An ARP request then names the bridge's own address, and so updates a container's entry for its gateway.
echo 2 >/proc/sys/net/ipv4/conf/all/arp_announce

mount -t tmpfs none /run
mount -t tmpfs none /dev/shm
for directory in /etc /opt /var/lib; do
  mkdir -p "/run/overlay$directory"/{upper,work}
  mount -t overlay none -o "lowerdir=$directory,upperdir=/run/overlay$directory/upper,workdir=/run/overlay$directory/work" "$directory"
done
mount -t sysfs none /sys
mount -t cgroup2 none /sys/fs/cgroup
rm -f /etc/resolv.conf /etc/hosts
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
printf '127.0.0.1 localhost\n10.99.0.1 host1\n' >/etc/hosts

mkdir -p /etc/docker /etc/containers "/sys/fs/cgroup$TEST_CGROUP"
cat >/etc/docker/daemon.json <<END
{"data-root": "/run/images", "cgroup-parent": "$TEST_CGROUP", "live-restore": true, "dns": ["127.0.0.1"]}
END
cat >/etc/containers/storage.conf <<END
[storage]
driver = "vfs"
graphroot = "/run/images"
runroot = "/run/containers/storage"
END
cat >/etc/containers/containers.conf <<END
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
pids_limit = 0
[network]
network_backend = "netavark"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
END

. "$(dirname "$0")/cgroup.sh"
trap 'remove_cgroup "/sys/fs/cgroup$TEST_CGROUP"' EXIT
DOCKER_HOST=unix:///run/docker.sock "$@"
