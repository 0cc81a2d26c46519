//! Agents of one local network find each other by multicast DNS. They run in a network namespace of their own.

use crate::support::cluster::{Cluster, LICTOR, write};
use lictor_harness::namespace::unshare;

/// Two agents that know nothing but `provider=mdns`. Everything ends with the shell, at the latest after a minute.
const SCRIPT: &str = r#"
set -e
ip link set lo up
ip link add near type veth peer name far
ip addr add 10.9.0.1/24 dev near
ip addr add 10.9.0.2/24 dev near
ip link set near up
ip link set far up
trap 'kill $(jobs -p); wait' EXIT
for n in 1 2; do
  "$1" agent -data-dir="$2/$n" -node="n$n" -bind="10.9.0.$n" -client="10.9.0.$n" -retry-join=provider=mdns \
    $([ $n = 2 ] || echo -server -bootstrap-expect=1) > "$2/$n.log" 2>&1 &
done
for _ in $(seq 600); do
  if [ "$("$1" members -http-addr=10.9.0.2:8500 2>/dev/null | grep -c alive)" = 2 ]; then echo found; exit; fi
  sleep 0.1
done
cat "$2"/*.log
exit 1
"#;

#[test]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
fn agents_of_one_network_find_each_other() {
    let cluster = Cluster::new();
    let script = cluster.dir.join("neighbours.sh");
    write(&script, SCRIPT);
    let mut command = unshare(&["--net", "--pid", "--fork", "--kill-child"]).unwrap();
    let ended = command.arg("bash").arg(&script).arg(LICTOR).arg(&cluster.dir).output().unwrap();
    let out = String::from_utf8_lossy(&ended.stdout);
    let err = String::from_utf8_lossy(&ended.stderr);
    assert!(out.contains("found"), "{out}{err}");
}
