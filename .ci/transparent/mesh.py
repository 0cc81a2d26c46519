"""A production cluster with one client agent, and the proxies of that agent."""

import os
import shlex
import sys
from pathlib import Path

import harness
from cluster import start_client, start_servers

AGENT = "10.0.0.1"
SERVERS = ["10.0.0.11", "10.0.0.12", "10.0.0.13"]
PASSING = {"TTL": "1h", "Status": "passing"}


def run(command: str, check: bool = True) -> str:
    """Its standard output, followed by its errors."""
    return harness.run(*shlex.split(command), code=0 if check else None, with_stderr=True)


def start(name: str, command: str) -> int:
    return harness.spawn(name, *shlex.split(command)).pid


def until(what: str, condition: harness.Condition) -> None:
    harness.within(120, what, condition)


def expect(what: str, found: object, expected: object = True) -> None:
    if found != expected:
        sys.exit(f"FAILED: {what}: {found!r} instead of {expected!r}")
    print("ok:", what, flush=True)


def counters(stats: str) -> dict[str, int]:
    """The values above zero in Envoy's /stats."""
    pairs = (line.rsplit(": ", 1) for line in stats.splitlines())
    return {name: int(value) for name, value in pairs if value != "0"}


class Mesh:
    def __init__(self) -> None:
        run("ip link add lan type bridge")
        for address in [AGENT, *SERVERS]:
            run(f"ip address add {address}/24 dev lan")
        run("ip link set lan up")
        self.servers = start_servers(SERVERS)
        self.agent = start_client("client", AGENT, "-grpc-port=8502")
        os.environ["CONSUL_HTTP_ADDR"] = f"{AGENT}:8500"

    def entry(self, kind: str, name: str, **fields: object) -> None:
        self.agent.put("config", {"Kind": kind, "Name": name, **fields})

    def token(self, name: str, *others: str) -> str:
        """Writes NAME.token, with the identities of these services."""
        secret = self.agent.service_token(name, *others)
        Path(f"{name}.token").write_text(secret)
        return secret

    def token_path(self, name: str) -> str:
        token = self.agent.get("acl/token/self", Path(f"{name}.token").read_text())
        return f"acl/token/{token['AccessorID']}"

    def register(self, name: str, port: int, proxy: object = None, **fields: object) -> None:
        """Registers a service and its sidecar with a token of their own."""
        connect = {"SidecarService": {"Check": PASSING, "Proxy": proxy}}
        self.agent.put("agent/service/register", {"Name": name, "Port": port, "Connect": connect, **fields}, self.token(name))

    def start_envoy(self, name: str, admin_port: int, role: str = "", prefix: str = "") -> None:
        flags = f"-token-file={name}.token -grpc-addr={AGENT}:8502 -admin-bind=127.0.0.1:{admin_port}"
        Path(f"{name}.json").write_text(run(f"lictor connect envoy -bootstrap {flags} {role or '-sidecar-for=' + name}"))
        # With a short drain, a listener that is replaced without need loses its connections within the test.
        start(name, f"{prefix} envoy -c {name}.json --concurrency 1 --disable-hot-restart --drain-time-s 1 -l warning")
