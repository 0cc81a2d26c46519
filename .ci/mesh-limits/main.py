"""The cases of mesh-limits. Each has its own server, which must then serve every read, save a snapshot and start again."""

import re
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness import REQUEST_ERRORS, Api, kill, memory_mib, run, spawn, wait

SERVER = Api("127.0.0.1", timeout=70)
LONG = "x" * 2_000_000
NAME_MAX = 2048
READS = [
    "config/",
    "config/service-intentions/web",
    "discovery-chain/web?pretty",
    "discovery-chain/web?compile-dc=" + "d" * 30_000,
    "connect/intentions",
    "connect/intentions/check?source=n1&destination=web",
    "connect/intentions/exact?source=n1&destination=web",
    *(
        f"connect/intentions/match?by={side}&name=web" + "".join(f"&name=n{n}" for n in range(more))
        for side in ("source", "destination")
        for more in (0, 2, 8, 255)
    ),
    "catalog/gateway-services/gateway",
    "catalog/node-services/node?merge-central-config",
    "health/connect/web?merge-central-config",
    "health/ingress/web",
    "agent/service/proxy",
    "internal/central-defaults/web",
    "internal/implicit-upstreams/web?default-allow",
    "internal/ui/services",
    "internal/ui/service-topology/web?kind=",
    "internal/ui/gateway-services-nodes/gateway",
    "internal/ui/gateway-intentions/gateway",
    "connect/ca/roots",
]


def request(method: str, path: str, body: object = None) -> tuple[int, bytes]:
    response = SERVER.request(method, path, body)
    return response.status, response.body[-300:]


def put(path: str, body: object) -> bool:
    """Whether it was accepted. Only its size may be a reason to refuse it."""
    status, text = request("PUT", path, body)
    assert status == 200 or re.search(b"too large|too much|too many values", text), (path, status, text)
    return status == 200


def entry(kind: str, name: str, **fields: object) -> bool:
    return put("config", {"Kind": kind, "Name": name, **fields})


def largest(count: int, write: Callable[[int], bool]) -> None:
    """Lowers the count until the write is accepted."""
    while not write(count):
        count = count * 4 // 5
        assert count > 0, "nothing was accepted"


def together[Item, Result](action: Callable[[Item], Result], items: Iterable[Item]) -> list[Result]:
    with ThreadPoolExecutor(8) as pool:
        return list(pool.map(action, items))


def names(count: int) -> list[str]:
    return [f"n{n}" for n in range(count)]


def failover(count: int, service: str = "") -> bool:
    return entry("service-resolver", "web", Failover={"*": {"Service": service, "Datacenters": names(count)}})


def intentions(name: str, count: int, **fields: object) -> bool:
    return entry("service-intentions", name, Sources=[{"Name": n, "Action": "allow"} for n in names(count)], **fields)


def register(service: dict[str, object]) -> None:
    assert put("catalog/register", {"Node": "node", "Address": "127.0.0.1", "Service": {"Port": 1, **service}})


def long_targets() -> None:
    largest(20_000, lambda count: failover(count, "s" * 100_000))


def many_targets() -> None:
    largest(100_000, failover)


def escaped_settings() -> None:
    assert entry("service-defaults", "outside", ExternalSNI="<" * 100_000)
    largest(15_000, lambda count: failover(count, "outside"))


def load_balancers() -> None:
    balancer = {"Policy": "maglev", "HashPolicies": [{"SourceIP": True}] * 5000}
    assert entry("service-resolver", "web", Subsets={name: {} for name in names(5000)}, LoadBalancer=balancer)
    routes = [{"Destination": {"ServiceSubset": name}} for name in names(5000)]
    largest(5000, lambda count: entry("service-router", "web", Routes=routes[:count]))


def nested_splitters() -> None:
    def splitter(name: str, to: str, count: int) -> bool:
        split = {"Weight": 100, "Service": to, "RequestHeaders": {"Remove": [name[0] + n for n in names(count)]}}
        return entry("service-splitter", name, Splits=[split])

    largest(150_000, lambda count: splitter("inner", "api", count))
    largest(150_000, lambda count: splitter("web", "inner", count))


def dependent_chains() -> None:
    assert all(together(lambda name: entry("service-resolver", name, Redirect={"Service": "web"}), names(200)))
    largest(15_000, failover)
    together(lambda name: entry("service-defaults", "web", Meta={"a": name}), names(16))


def many_intentions() -> None:
    assert all(intentions(name, 10_000) for name in ("*", "web"))


def repeated_metadata() -> None:
    for name in ("*", "web"):
        largest(10_000, partial(intentions, name, Meta={key: "m" * 512 for key in names(64)}))


def single_intentions() -> None:
    body = {"Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/"}}] * 10_000}
    assert not all(together(lambda name: put(f"connect/intentions/exact?source={name}&destination=web", body), names(16)))
    meta = {key: "<" * 512 for key in names(64)}
    legacy = [{"SourceName": name.ljust(NAME_MAX, "x"), "DestinationName": "*", "Action": "deny", "Meta": meta} for name in names(64)]
    assert {status for status, _ in together(lambda body: request("POST", "connect/intentions", body), legacy)} == {200, 500}


def gateways() -> None:
    together(lambda name: register({"Service": name, "Connect": {"Native": True}}), names(300))
    listeners = [{"Port": port, "Protocol": "http", "Services": [{"Name": "*"}]} for port in range(1, 10_000)]
    largest(10_000, lambda count: entry("ingress-gateway", "gateway", Listeners=listeners[:count]))
    largest(20_000, lambda count: entry("terminating-gateway", "g" * NAME_MAX, Services=[{"Name": n} for n in names(count)]))


def central_defaults() -> None:
    assert entry("proxy-defaults", "global", Config={"protocol": "http", "long": LONG})
    assert entry("service-defaults", "web", UpstreamConfig={"Defaults": {"EnvoyClusterJSON": LONG}})
    settings: dict[str, object] = {"DestinationServiceName": "web"}
    proxy = {"Kind": "connect-proxy", "Port": 1, "Proxy": settings}
    together(lambda name: register({"Service": name, **proxy}), names(300))
    settings["Upstreams"] = [{"DestinationName": f"n{n}", "LocalBindPort": n} for n in range(2, 5000)]
    assert put("agent/service/register", {"Name": "proxy", **proxy})


def serve(name: str, action: Callable[[], None]) -> int:
    """Returns the peak of the server's memory in MiB."""

    def takes_writes() -> bool:
        assert server.poll() is None, "the server has ended"
        return request("PUT", "config", {"Kind": "mesh"})[0] == 200

    limits = ["prlimit", f"--data={512 << 20}", "--core=0"]
    server = spawn(name, *limits, "lictor", "agent", "-server", "-bootstrap", "-bind=127.0.0.1", f"-data-dir={name}")
    try:
        wait("the server takes writes", takes_writes, 30)
        action()
        assert put("kv/after", 1)
        return int(memory_mib(name, "VmHWM"))
    finally:
        kill(name)


def exercise(case: Callable[[], None]) -> None:
    assert entry("proxy-defaults", "global", Config={"protocol": "http"})
    case()
    for status, text in together(lambda path: request("GET", path), READS):
        assert status in (200, 404) or b"too large" in text, (status, text)
    request("POST", "discovery-chain/web", {"OverrideMeshGateway": {"Mode": LONG}})
    request("POST", "agent/connect/authorize", {"Target": "web", "ClientCertURI": "spiffe://a.consul/ns/default/dc/dc1/svc/n1"})
    run("lictor", "snapshot", "save", "backup.snap")


CASES = [
    long_targets,
    many_targets,
    escaped_settings,
    load_balancers,
    nested_splitters,
    dependent_chains,
    many_intentions,
    repeated_metadata,
    single_intentions,
    gateways,
    central_defaults,
]
failures = 0
for case in CASES:
    try:
        peaks = [serve(case.__name__, partial(exercise, case)), serve(case.__name__, lambda: None)]
        print(f"ok: {case.__name__}, {max(peaks)} MiB")
    except (AssertionError, *REQUEST_ERRORS) as error:
        failures += 1
        print(f"FAILED: {case.__name__}: {error!r}")
sys.exit(failures > 0)
