"""The cost of transparent proxies that may call 500 HTTP services. Each proxy has a token of its own."""

import re
import time
import urllib.request
from pathlib import Path

from mesh import SERVERS, Cluster, counters, expect, until, wait

SERVICES = 500
ADMIN_PORT = 19100
# Envoy spends most of its start on Consul's tags, which would hide the agent's share.
TAGS = {"Consul's": "", "Envoy's": "{}"}


def admin(proxy: int, path: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{ADMIN_PORT + proxy}/{path}", timeout=30) as response:
        return str(response.read(), "utf-8")


def healthy(proxy: int) -> int:
    return len(re.findall(r"(?m)^many.*health_flags::healthy$", admin(proxy, "clusters")))


def updates(proxy: int) -> dict[str, int]:
    return counters(admin(proxy, "stats?usedonly&filter=update_success"))


def set_health(cluster: Cluster, number: int, status: str) -> None:
    name = f"many{number}"
    proxy = {"Kind": "connect-proxy", "Service": f"{name}-proxy", "Port": 1, "Proxy": {"DestinationServiceName": name}}
    check = {"Name": "up", "ServiceID": f"{name}-proxy", "Status": status}
    cluster.put("catalog/register", {"Node": name, "Address": "127.0.0.1", "Service": proxy, "Check": check})


def memory(cluster: Cluster, name: str) -> int:
    """Resident MiB."""
    status = Path(f"/proc/{cluster.processes[name].pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0]) // 1024


def start_proxies(cluster: Cluster, count: int, tags: str) -> None:
    cluster.stop(*[name for name in cluster.processes if name.startswith("caller")])
    cluster.entry("proxy-defaults", "global", Config={"protocol": "http", "envoy_stats_config_json": TAGS[tags]})
    cluster.stop("client")
    cluster.start_agent("-hcl='default_intention_policy = \"allow\"'")
    wait("the agent", lambda: cluster.get("catalog/node/client"))
    before = memory(cluster, "client")
    start = time.monotonic()
    for proxy in range(count):
        cluster.start_envoy(f"caller{proxy}", ADMIN_PORT + proxy)
    for proxy in range(count):
        wait(f"proxy {proxy}", lambda: admin(proxy, "ready") and "outbound_listener" in admin(proxy, "listeners"))
    elapsed = time.monotonic() - start
    expect("each proxy has all endpoints", {healthy(proxy) for proxy in range(count)}, {SERVICES})
    print(
        f"proxies: {count} with {tags} metric tags, ready after {elapsed:.1f} s; agent {before} -> {memory(cluster, 'client')} MiB;",
        f"largest server {max(memory(cluster, name) for name in SERVERS)} MiB; one Envoy {memory(cluster, 'caller0')} MiB",
    )


def measure(cluster: Cluster) -> None:
    for number in range(SERVICES):
        set_health(cluster, number, "passing")
    for proxy in range(20):
        settings = {"Mode": "transparent", "TransparentProxy": {"OutboundListenerPort": 15001 + proxy}}
        cluster.register(f"caller{proxy}", 1, settings)
    start_proxies(cluster, 1, "Consul's")
    start_proxies(cluster, 1, "Envoy's")
    start_proxies(cluster, 20, "Envoy's")

    before = updates(0)
    set_health(cluster, 7, "critical")
    until("a change of health reaches all", lambda: all(healthy(proxy) == SERVICES - 1 for proxy in range(20)))
    changed = [name.split(".default")[0] for name, count in updates(0).items() if count != before.get(name)]
    expect("only that service's endpoints are sent", changed, ["cluster.many7"])

    # The proxies share their watches, which use the token of any of them.
    rules = 'service_prefix "" { policy = "read" } service "caller0" { policy = "write" }'
    cluster.put("acl/policy", {"Name": "no-nodes", "Rules": rules})
    cluster.put(cluster.token_path("caller0"), {"Policies": [{"Name": "no-nodes"}]})
    for proxy in range(1, 19):
        cluster.request("DELETE", cluster.token_path(f"caller{proxy}"))
    set_health(cluster, 7, "passing")
    until("a proxy needs no token of another", lambda: healthy(19) == SERVICES)
    until("and gets nothing that its own may no longer read", lambda: healthy(0) == 0)
