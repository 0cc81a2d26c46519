"""The cost of transparent proxies that may call 500 HTTP services. Each proxy has a token of its own."""

import re
import time

from harness import fetch, kill, memory_mib, processes, wait
from mesh import Mesh, counters, expect, until

SERVICES = 500
ADMIN_PORT = 19100
# Envoy spends most of its start on Consul's tags, which would hide the agent's share.
TAGS = {"Consul's": "", "Envoy's": "{}"}


def admin(proxy: int, path: str) -> str:
    return fetch(f"http://127.0.0.1:{ADMIN_PORT + proxy}/{path}", 30)


def healthy(proxy: int) -> int:
    return len(re.findall(r"(?m)^many.*health_flags::healthy$", admin(proxy, "clusters")))


def updates(proxy: int) -> dict[str, int]:
    return counters(admin(proxy, "stats?usedonly&filter=update_success"))


def set_health(mesh: Mesh, number: int, status: str) -> None:
    name = f"many{number}"
    proxy = {"Kind": "connect-proxy", "Service": f"{name}-proxy", "Port": 1, "Proxy": {"DestinationServiceName": name}}
    check = {"Name": "up", "ServiceID": f"{name}-proxy", "Status": status}
    mesh.agent.put("catalog/register", {"Node": name, "Address": "127.0.0.1", "Service": proxy, "Check": check})


def memory(name: str) -> int:
    return int(memory_mib(name, "VmRSS"))


def await_listener(proxy: int) -> None:
    wait(f"proxy {proxy}", lambda: admin(proxy, "ready") and "outbound_listener" in admin(proxy, "listeners"), 120)


def start_proxies(mesh: Mesh, count: int, tags: str) -> None:
    kill(*[name for name in processes if name.startswith("caller")])
    mesh.entry("proxy-defaults", "global", Config={"protocol": "http", "envoy_stats_config_json": TAGS[tags]})
    kill("client")
    mesh.agent.start('-hcl=default_intention_policy = "allow"')
    mesh.agent.await_catalog()
    before = memory("client")
    start = time.monotonic()
    for proxy in range(count):
        mesh.start_envoy(f"caller{proxy}", ADMIN_PORT + proxy)
    for proxy in range(count):
        await_listener(proxy)
    elapsed = time.monotonic() - start
    expect("each proxy has all endpoints", {healthy(proxy) for proxy in range(count)}, {SERVICES})
    print(
        f"proxies: {count} with {tags} metric tags, ready after {elapsed:.1f} s; agent {before} -> {memory('client')} MiB;",
        f"largest server {max(memory(server.name) for server in mesh.servers)} MiB; one Envoy {memory('caller0')} MiB",
    )


def measure(mesh: Mesh) -> None:
    for number in range(SERVICES):
        set_health(mesh, number, "passing")
    for proxy in range(20):
        settings = {"Mode": "transparent", "TransparentProxy": {"OutboundListenerPort": 15001 + proxy}}
        mesh.register(f"caller{proxy}", 1, settings)
    start_proxies(mesh, 1, "Consul's")
    start_proxies(mesh, 1, "Envoy's")
    start_proxies(mesh, 20, "Envoy's")

    before = updates(0)
    set_health(mesh, 7, "critical")
    until("a change of health reaches all", lambda: all(healthy(proxy) == SERVICES - 1 for proxy in range(20)))
    changed = [name.split(".default")[0] for name, count in updates(0).items() if count != before.get(name)]
    expect("only that service's endpoints are sent", changed, ["cluster.many7"])

    # The proxies share their watches, which use the token of any of them.
    rules = 'service_prefix "" { policy = "read" } service "caller0" { policy = "write" }'
    mesh.agent.put("acl/policy", {"Name": "no-nodes", "Rules": rules})
    mesh.agent.put(mesh.token_path("caller0"), {"Policies": [{"Name": "no-nodes"}]})
    for proxy in range(1, 19):
        mesh.agent.expect("DELETE", mesh.token_path(f"caller{proxy}"))
    set_health(mesh, 7, "passing")
    until("a proxy needs no token of another", lambda: healthy(19) == SERVICES)
    until("and gets nothing that its own may no longer read", lambda: healthy(0) == 0)
