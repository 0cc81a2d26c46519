"""What the applications, operators and monitors of a small company send."""

import base64
import contextlib
import http.server
import json
import socket
import socketserver
import struct
from random import Random
from urllib.parse import quote

from cluster import PORTS, Client, TrainingError, address

NODES = 300
TEAMS = ("billing", "search", "checkout", "identity", "media", "shipping")
SERVICES = [f"{team}-{part}" for team in TEAMS for part in ("api", "worker", "db", "cache", "gateway", "queue")]
# Each of these has a few instances.
JOBS = [f"report-{number}" for number in range(100)]
EXPORTER = "node-exporter"
LOCAL_INSTANCES = 40
WATCHES = (
    f"/v1/health/service/{EXPORTER}?passing",
    "/v1/health/state/warning?stale",
    "/v1/catalog/services?stale",
    "/v1/kv/settings/billing?recurse",
)
RECORD_TYPES = {"A": 1, "PTR": 12, "TXT": 16, "AAAA": 28, "SRV": 33}
BROWSER_HEADERS = (
    "User-Agent: Mozilla/5.0 (Windows NT 10.0; Win64; x64; rv:150.0) Gecko/20100101 Firefox/150.0",
    "Accept-Language: fr,en;q=0.5",
    "Accept-Encoding: gzip, br",
    "Referer: https://localhost/items",
    "Sec-Fetch-Mode: cors",
    "Cookie: theme=dark; visit=5d41402abc4b2a76b9719d911017c592",
)


def node_address(node: int) -> str:
    return f"127.214.{node // 200}.{node % 200 + 10}"


def node_name(node: int) -> str:
    return "ip-" + node_address(node).replace(".", "-")


def registration(node: int, service: str, status: str) -> dict[str, object]:
    instance = f"{service}-{node:08x}"
    return {
        "Node": node_name(node),
        "Address": node_address(node),
        "NodeMeta": {"rack": f"r{node % 40}", "instance-type": "m6i.large"},
        "Service": {
            "ID": instance,
            "Service": service,
            "Port": 20000 + node,
            "Tags": ["metrics", "stable" if node % 7 else "canary", f"route-{service}"],
            "Meta": {"release": f"4.{node % 3}.0", "team": TEAMS[node % len(TEAMS)]},
        },
        "Check": {"CheckID": instance, "Name": "ready", "ServiceID": instance, "Status": status, "Output": '{"ok": 1}'},
    }


def services_of(node: int) -> tuple[str, ...]:
    return (EXPORTER, SERVICES[node % len(SERVICES)], JOBS[node % len(JOBS)])


def write_settings(client: Client, service: str, rng: Random) -> None:
    value = base64.b64encode(rng.randbytes(rng.randrange(20, 600))).decode()
    keys = [f"settings/{service}/{name}" for name in ("limits", "flags", "pool/size", "pool/timeout")]
    client.put("/v1/txn", [{"KV": {"Verb": "set", "Key": key, "Value": value}} for key in keys])


def add_node(operator: Client, node: int) -> None:
    for service in services_of(node):
        operator.put("/v1/catalog/register", registration(node, service, "passing"))


def add_settings(operator: Client) -> None:
    for service in SERVICES + JOBS:
        write_settings(operator, service, Random(service))
    for prefix, near in (("any-", ""), ("closest-", "_agent")):
        query = {"Service": "${name.suffix}", "Near": near}
        operator.send("POST", "/v1/query", {"Name": prefix, "Template": {"Type": "name_prefix_match"}, "Service": query})


def change_health(operator: Client, rng: Random) -> None:
    node = rng.randrange(NODES)
    status = rng.choices(("passing", "warning", "critical"), (8, 1, 1))[0]
    operator.put("/v1/catalog/register", registration(node, rng.choice(services_of(node)), status))


def read(client: Client, rng: Random) -> None:
    service = rng.choice(SERVICES + JOBS)
    node = node_name(rng.randrange(NODES))
    rack = f"r{rng.randrange(40)}"
    paths = [
        f"/v1/health/service/{service}?passing=1",
        f"/v1/health/service/{service}?stale&tag=stable",
        f"/v1/health/service/{service}?cached",
        f"/v1/health/service/{service}?filter=" + quote('Service.Meta.release != "4.0.0" and stable in Service.Tags'),
        f"/v1/health/service/{EXPORTER}?node-meta=rack:{rack}",
        f"/v1/health/node/{node}",
        "/v1/health/state/passing?filter=" + quote(f'ServiceName == "{service}"'),
        f"/v1/catalog/service/{service}",
        f"/v1/catalog/node/{node}",
        "/v1/catalog/nodes?filter=" + quote(f"Meta.rack == {rack}"),
        "/v1/catalog/services?filter=" + quote(f'ServiceTags contains "route-{service}"'),
        "/v1/agent/services?filter=" + quote(f"Port == {30000 + rng.randrange(LOCAL_INSTANCES)}"),
        f"/v1/query/any-{service}/execute",
        f"/v1/kv/settings/{service}/limits",
        f"/v1/kv/settings/{service}/flags?raw&consistent",
        f"/v1/kv/settings/{service}/?recurse",
    ]
    client.get(rng.choice(paths))


def read_lists(client: Client, rng: Random) -> None:
    paths = [
        f"/v1/health/service/{EXPORTER}",
        f"/v1/health/service/{EXPORTER}?near=_agent",
        f"/v1/catalog/service/{EXPORTER}?stale",
        "/v1/health/state/passing",
        "/v1/health/state/warning",
        "/v1/catalog/nodes",
        "/v1/catalog/services",
        "/v1/catalog/services?filter=" + quote("ServiceMeta.team == search"),
        "/v1/internal/ui/services",
        "/v1/agent/checks",
        "/v1/kv/settings/?keys&separator=/",
    ]
    client.headers["Accept-Encoding"] = rng.choice(("gzip", "identity", "identity"))
    client.get(rng.choice(paths))


def watch(path: str, client: Client, _rng: Random) -> None:
    client.get(f"{path}&wait=200ms&index={client.index}")


def change_settings(client: Client, rng: Random) -> None:
    write_settings(client, rng.choice(SERVICES), rng)


def deploy(client: Client, rng: Random) -> None:
    """An instance starts, takes a lock, works, and stops."""
    service = rng.choice(SERVICES)
    instance = f"{service}-{rng.getrandbits(64):x}"
    client.put("/v1/agent/service/register", {"ID": instance, "Name": service, "Port": 443, "Check": {"TTL": "30s"}})
    client.put(f"/v1/agent/check/update/service:{instance}", {"Status": "passing", "Output": "started"})
    session = json.loads(client.put("/v1/session/create", {"TTL": "15s", "LockDelay": "0s"}))["ID"]
    client.put(f"/v1/kv/settings/{service}/leader?acquire={session}", instance)
    for _ in range(4):
        client.put(f"/v1/kv/settings/{service}/progress", rng.random())
        write_settings(client, service, rng)
    client.put(f"/v1/session/renew/{session}")
    client.put(f"/v1/session/destroy/{session}")
    client.put(f"/v1/agent/service/deregister/{instance}")


def refresh(client: Client, rng: Random) -> None:
    """A scheduler repeats its registrations, and reports their health."""
    number = rng.randrange(LOCAL_INSTANCES)
    service = {"ID": f"task-{number}", "Name": JOBS[number], "Port": 30000 + number, "Check": {"TTL": "10m"}}
    client.put("/v1/agent/service/register", service)
    client.put(f"/v1/agent/check/pass/service:task-{number}")


def operate(session: str, client: Client, rng: Random) -> None:
    """A lock's holder, a scraper, a deploy script and a sidecar, one request at a time."""
    client.put(f"/v1/session/renew/{session}")
    client.put("/v1/kv/settings/scheduler/progress", rng.random())
    client.get("/v1/kv/settings/scheduler/progress")
    client.get(rng.choice(("/v1/agent/metrics", "/v1/agent/metrics?format=prometheus")))
    client.put(f"/v1/agent/service/maintenance/scheduler?enable={rng.choice(('true', 'false'))}")
    targets = [{"Service": name, "Calls": 90, "Latency": [0, 10, 70, 10]} for name in rng.sample(SERVICES, 4)]
    client.put("/v1/health/traffic", {"Service": rng.choice(SERVICES), "WindowMs": 60000, "Targets": targets})


def dns_query(rng: Random) -> bytes:
    service = rng.choice(SERVICES + JOBS)
    node = rng.randrange(NODES + 30)
    questions = [
        (f"{service}.service.consul", "A"),
        (f"{service}.service.consul", "AAAA"),
        (f"{service}.service.dc1.consul", "SRV"),
        (f"_{service}._tcp.service.consul", "SRV"),
        (f"stable.{service}.service.consul", "A"),
        (f"{EXPORTER}.service.consul", rng.choice(("A", "SRV"))),
        (f"{service}.example.test", "A"),
        (f"old-{service}.service.consul", "A"),
        (f"{node_name(node)}.node.consul", rng.choice(("A", "A", "TXT"))),
        (f"{rng.choice(('any', 'closest'))}-{service}.query.consul", "SRV"),
        (".".join(reversed(node_address(node).split("."))) + ".in-addr.arpa", "PTR"),
    ]
    name, record_type = rng.choice(questions)
    has_edns = rng.random() < 0.5
    header = struct.pack("!6H", rng.getrandbits(16), 0x100, 1, 0, 0, has_edns)
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    edns = struct.pack("!BHHIH", 0, 41, 1232, 0, 0) if has_edns else b""
    return header + labels + struct.pack("!BHH", 0, RECORD_TYPES[record_type], 1) + edns


def resolve(host: int, rng: Random) -> None:
    server = (address(host), PORTS["dns"])
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(10)
        answers = 0
        for _ in range(20):
            for _ in range(5):
                udp.sendto(dns_query(rng), server)
            answers += sum(struct.unpack_from("!H", udp.recv(4096), 6)[0] for _ in range(5))
    if answers == 0:
        raise TrainingError(f"DNS at {server} returns no records")
    with socket.create_connection(server, 10) as tcp, tcp.makefile("rb") as response:
        query = dns_query(rng)
        tcp.sendall(struct.pack("!H", len(query)) + query)
        response.read(struct.unpack("!H", response.read(2))[0])


def call(client: Client, rng: Random) -> None:
    """An application calls another through its sidecar."""
    if rng.random() < 0.2:
        client.send("POST", "/orders", {"items": list(range(rng.randrange(200)))})
    else:
        client.get(f"/orders/{rng.randrange(10**6)}?fields=state")
    if rng.random() < 0.02:
        client.connection.close()


def call_by_name(client: Client, rng: Random) -> None:
    client.get(f"http://stock.service.consul/items/{rng.randrange(1000)}")


class Recursor(socketserver.DatagramRequestHandler):
    """Has one address for every name, with a TTL of 2 s, and no other records."""

    def handle(self) -> None:
        query = self.rfile.read()
        name_end = query.index(0, 12) + 1
        has_answer = struct.unpack_from("!H", query, name_end)[0] == RECORD_TYPES["A"]
        self.wfile.write(query[:2] + struct.pack("!5H", 0x8180, 1, has_answer, 0, 0) + query[12 : name_end + 4])
        if has_answer:
            self.wfile.write(struct.pack("!HHHIH", 0xC00C, 1, 1, 2, 4) + socket.inet_aton("127.0.0.1"))


class Application(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        # TCP checks end their connections so.
        with contextlib.suppress(ConnectionResetError):
            super().handle()

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))) or b'{"state": "shipped"}'
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    do_POST = do_GET
