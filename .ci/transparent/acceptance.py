"""What the program `web` sees behind a transparent proxy, in a network namespace of its own."""

import socket
from functools import partial
from pathlib import Path

from harness import QuietHandler, Server, kill, processes, wait
from mesh import AGENT, Mesh, counters, expect, run, start, until
from namespace import Namespace

WEB = "172.30.0.2"
REDIRECT = f"-proxy-uid=101 -proxy-id=web-sidecar-proxy -token-file=web.token -consul-dns-ip={AGENT} -consul-dns-port=8600"


def serve(name: str, host: str = "127.0.0.1") -> int:
    """Starts an HTTP server that responds with this name, and returns its port."""

    class Handler(QuietHandler):
        def do_GET(self) -> None:
            self.wfile.write(f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(name)}\r\n\r\n{name}".encode())

    return Server(Handler, host).server_port


def is_reachable(host: str) -> bool:
    """Whether `web` responds to plain HTTP from outside."""
    return bool(run(f"curl -gs -m 3 http://{host}:8080/", check=False))


class Workload(Namespace):
    def __init__(self, mesh: Mesh) -> None:
        self.mesh = mesh
        # The agent reaches it from this network, and advertises an address of another.
        super().__init__("web", "172.30.0")
        run("ip address add fd00::1/64 dev web nodad")
        self.inside("ip address add fd00::2/64 dev eth0 nodad")
        Path("resolv.conf").write_text(f"nameserver {AGENT}\n")
        run("mount --bind resolv.conf /etc/resolv.conf")
        Path("site").mkdir()
        start("program", f"{self.enter} python3 -m http.server -b :: -d site 8080")
        mesh.entry("proxy-defaults", "global", Config={"protocol": "http"})
        mesh.entry("service-defaults", "web", Mode="transparent")
        proxy = {"Upstreams": [{"DestinationName": "listed", "LocalBindPort": 9000}], "Expose": {"Checks": True}}
        mesh.register("web", 8080, proxy, Address=WEB, Check={"HTTP": f"http://{WEB}:8080/", "Interval": "1s"})
        mesh.start_envoy("web", 19000, prefix=f"{self.enter} setpriv --reuid=101 --regid=101 --clear-groups")
        self.outside = f"{AGENT}:{serve('outside', AGENT)}"

    def fetch(self, target: str) -> str:
        return run(f"{self.enter} curl -s -m 3 http://{target}", check=False)

    def reaches(self, service: str, expected: str = "") -> bool:
        return self.fetch(f"{service}.virtual.consul") == (expected or service)

    def address_of(self, service: str) -> str:
        [address] = self.mesh.agent.dig(f"{service}.virtual.consul")
        return address

    def stats(self, pattern: str) -> dict[str, int]:
        return counters(self.inside(f"curl -fs 127.0.0.1:19000/stats?filter={pattern}"))

    def redirect(self, flags: str) -> str:
        return run(f"lictor connect redirect-traffic -netns={self.namespace} {flags}")

    def intention(self, destination: str, action: str = "allow") -> None:
        self.mesh.entry("service-intentions", destination, Sources=[{"Name": "web", "Action": action}])

    def start_service(self, name: str) -> None:
        self.mesh.register(name, serve(name))
        start(name, f"lictor connect proxy -sidecar-for={name} -token-file={name}.token")


def rules(web: Workload) -> None:
    until("without rules, the program is reachable", lambda: is_reachable(WEB) and is_reachable("[fd00::2]"))
    web.inside("nft add table inet other")
    before = web.inside("nft list ruleset")
    web.redirect(f"{REDIRECT} -print")
    expect("-print changes nothing", web.inside("nft list ruleset"), before)
    expect("the captured port is named", "listening ports 8080;" in web.redirect(REDIRECT))
    first = web.inside("nft list ruleset")
    web.redirect(REDIRECT)
    expect("a second run gives the same rules", web.inside("nft list ruleset"), first)
    web.redirect(f"{REDIRECT} -exclude-inbound-port=8000:8080")
    expect("an excluded port stays reachable", is_reachable(WEB) and is_reachable("[fd00::2]"))
    for flag in [f"outbound-cidr={AGENT}/8 -exclude-outbound-cidr=fd00::1", "outbound-port=1024:65535", "uid=0"]:
        # Nothing listens at this outbound port.
        web.redirect(f"-proxy-uid=101 -proxy-inbound-port=1 -proxy-outbound-port=1 -consul-dns-ip={AGENT} -exclude-{flag}")
        expect(f"-exclude-{flag} avoids the proxy", web.fetch(web.outside), "outside")
    web.redirect("-remove")
    web.redirect("-remove")
    expect("-remove restores the earlier rules", web.inside("nft list ruleset"), before)
    web.redirect(REDIRECT)


def checks(web: Workload) -> None:
    def status(check: str) -> object:
        return web.mesh.agent.get("agent/checks")[check]["Status"]

    targets = {"port": f"{WEB}:8080", "elsewhere": web.outside}
    for name, target in targets.items():
        web.mesh.agent.put("agent/check/register", {"Name": name, "ServiceID": "web", "TCP": target, "Interval": "1s"})
    named = [line.split('"')[1] for line in web.redirect(REDIRECT).splitlines() if "the check" in line]
    expect("only the check that the rules fail is named", named, ["port"])
    until("the others pass", lambda: status("service:web") == status("elsewhere") == "passing")
    expect("it fails", status("port"), "critical")
    expect("its way out ends the warning", "the check" in web.redirect(f"{REDIRECT} -exclude-inbound-port=8080"), False)
    until("and lets it pass", lambda: status("port") == "passing")
    for name in targets:
        web.mesh.agent.put(f"agent/check/deregister/{name}")
    web.redirect(REDIRECT)


def addresses(web: Workload) -> None:
    mesh = web.mesh
    mesh.register("api", serve("api"))
    mesh.start_envoy("api", 19001)
    web.intention("api")
    until("api.virtual.consul reaches api", lambda: web.reaches("api"))
    expect("at any port", {web.fetch(f"api.virtual.consul:{port}") for port in (443, 15001, 65535)}, {"api"})
    for target in ["240.9.9.9", "127.0.0.1:15001"]:
        expect(f"{target} is closed", (web.fetch(target), web.stats("original-destination.*cx_total")), ("", {}))
    expect("another address passes through", web.fetch(web.outside), "outside")
    expect("plain inbound IPv4 and IPv6 are closed", (is_reachable(WEB), is_reachable("[fd00::2]")), (False, False))
    mesh.entry("service-defaults", "web", Mode="transparent", EnvoyExtensions=[{"Name": "builtin/lua"}])
    until("a denying extension closes all addresses", lambda: not web.fetch(web.outside) and not web.reaches("api"))
    mesh.entry("service-defaults", "web", Mode="transparent")
    until("its removal opens them", lambda: web.fetch(web.outside) and web.reaches("api"))
    web.start_service("listed")
    web.intention("listed")
    until("an upstream has its port and its address", lambda: web.reaches("listed") and web.fetch("127.0.0.1:9000") == "listed")


def subscribe(web: Workload) -> None:
    """Opens a connection to Redis that must outlast all further steps."""
    start("redis", "redis-server --bind 127.0.0.1 --save ''")
    web.mesh.entry("service-defaults", "cache", Protocol="tcp")
    web.mesh.register("cache", 6379)
    web.mesh.start_envoy("cache", 19002)
    web.intention("cache")
    client = f"{web.enter} redis-cli -h cache.virtual.consul"
    until("Redis responds, although the global protocol is HTTP", lambda: run(f"{client} ping", check=False) == "PONG")
    start("subscriber", f"{client} subscribe news")
    wait("the subscription", lambda: run("redis-cli publish news first") == "1")


def changes(web: Workload) -> None:
    web.mesh.entry("mesh", "mesh", TransparentProxy={"MeshDestinationsOnly": True})
    until("MeshDestinationsOnly closes other addresses", lambda: not web.fetch(web.outside) and web.reaches("api"))
    web.mesh.entry("mesh", "mesh")
    web.intention("api", "deny")
    until("a denial removes the cluster", lambda: "api.default" not in web.inside("curl -fs 127.0.0.1:19000/clusters"))
    expect("and closes the address", web.fetch("api.virtual.consul"), "")
    web.intention("api")
    until("a new intention works", lambda: web.reaches("api"))
    web.intention("*")
    web.start_service("next")
    until("a new service works", lambda: web.reaches("next"))
    until("the exposed check passes", lambda: web.mesh.agent.get("agent/checks")["service:web"]["Status"] == "passing")


def chains(web: Workload) -> None:
    mesh = web.mesh
    mesh.entry("service-splitter", "split", Splits=[{"Weight": 50, "Service": name} for name in ("api", "next")])
    until("a split", lambda: {web.fetch("split.virtual.consul") for _ in range(10)} == {"api", "next"})
    mesh.entry("service-resolver", "alias", Redirect={"Service": "api"})
    until("a redirect without instances", lambda: web.reaches("alias", "api"))
    mesh.entry("service-resolver", "next", Failover={"*": {"Service": "api"}})
    mesh.agent.put("agent/service/deregister/next")
    kill("next")
    until("a failover after the last instance", lambda: web.reaches("next", "api"))
    # This must not delay the other upstreams, now or when the agent restarts.
    mesh.entry("service-resolver", "far", Redirect={"Datacenter": "lost"})
    billing = {"Service": "billing", "Port": serve("billing")}
    mesh.agent.put("catalog/register", {"Node": "external", "Address": "127.0.0.1", "Service": billing})
    mesh.entry("terminating-gateway", "exit", Services=[{"Name": "billing"}])
    gateway = {"Kind": "terminating-gateway", "Name": "exit", "Port": 8443}
    mesh.agent.put("agent/service/register", gateway, mesh.token("exit", "billing"))
    mesh.start_envoy("exit", 19003, "-proxy-id=exit")
    web.intention("billing")
    until("a terminating gateway", lambda: web.reaches("billing"))


def churn(web: Workload) -> None:
    names = [f"brief{number}" for number in range(50)]
    targets = []
    delays = []
    for number, name in enumerate(names):
        web.start_service(name)
        if number >= 3:
            web.mesh.agent.put(f"agent/service/deregister/{names[number - 3]}")
            kill(names[number - 3])
        delays.append(wait(name, partial(web.reaches, name)))
        targets.append(web.address_of(name))
        bodies = run(f"{web.enter} curl -fs -m 3 -w , {' '.join(targets)}", check=False).split(",")
        assert all(body in ("", owner) for body, owner in zip(bodies, names)), bodies
        assert bodies[number] == name and web.reaches("api"), bodies
    expect(f"50 services come and go, each at its own address (at most {max(delays):.1f} s)", len(set(targets)), 50)


def outages(web: Workload) -> None:
    mesh = web.mesh

    def has_traffic() -> bool:
        return all(web.fetch(api) == "api" and web.fetch(web.outside) == "outside" for _ in range(50))

    api = web.address_of("api")
    kill(*(server.name for server in mesh.servers))
    wait("the outage", lambda: 'instances of "api" fails' in Path("client.log").read_text())
    expect("traffic continues without servers", has_traffic() and web.reaches("api"))
    kill("client")
    expect("and without the agent", has_traffic())
    mesh.agent.start()
    wait("the agent", lambda: socket.create_connection((AGENT, 8502)))
    expect("and with an agent that has no server", has_traffic())
    for server in mesh.servers:
        server.start()
    wait("a leader", lambda: mesh.agent.get("catalog/nodes"))
    mesh.entry("service-resolver", "later", Redirect={"Service": "api"})
    until("changes arrive again", lambda: web.reaches("later", "api"))


def test(mesh: Mesh) -> None:
    agents = set(processes)
    web = Workload(mesh)
    for step in [rules, checks, addresses, subscribe, changes, chains, churn, outages]:
        step(web)
    expect("the connection to Redis has outlasted all that", run("redis-cli publish news last"), "1")
    expect("Envoy has rejected nothing", web.stats("update_rejected"), {})
    mesh.agent.expect("DELETE", mesh.token_path("web"))
    until("without a token, nothing passes through", lambda: not web.fetch(web.outside))
    kill(*set(processes) - agents)
    mesh.agent.expect("DELETE", "config/service-resolver/far")
