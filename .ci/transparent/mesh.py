"""A production cluster with one client agent, and the proxies of that agent."""

import json
import os
import shlex
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

AGENT = "10.0.0.1"
SERVERS = {f"server{number}": f"10.0.0.1{number}" for number in (1, 2, 3)}
PASSING = {"TTL": "1h", "Status": "passing"}


def run(command: str, check: bool = True) -> str:
    """Its standard output, followed by its errors."""
    result = subprocess.run(shlex.split(command), capture_output=True, text=True, timeout=120, check=False)
    if check and result.returncode:
        sys.exit(f"FAILED: {command}: {result.stdout}{result.stderr}")
    return (result.stdout + result.stderr).strip()


def wait(what: str, condition: Callable[[], object]) -> float:
    """The seconds until the condition holds, at most 120."""
    start = time.monotonic()
    error = None
    while time.monotonic() < start + 120:
        try:
            if condition():
                return time.monotonic() - start
        except OSError as failure:
            error = failure
        time.sleep(0.1)
    sys.exit(f"FAILED: {what}: {error or 'timed out'}")


def until(what: str, condition: Callable[[], object]) -> None:
    print(f"ok: {what} ({wait(what, condition):.1f} s)", flush=True)


def expect(what: str, found: object, expected: object = True) -> None:
    if found != expected:
        sys.exit(f"FAILED: {what}: {found!r} instead of {expected!r}")
    print("ok:", what, flush=True)


def counters(stats: str) -> dict[str, int]:
    """The values above zero in Envoy's /stats."""
    pairs = (line.rsplit(": ", 1) for line in stats.splitlines())
    return {name: int(value) for name, value in pairs if value != "0"}


class Cluster:
    def __init__(self) -> None:
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        run("ip link add lan type bridge")
        for address in [AGENT, *SERVERS.values()]:
            run(f"ip address add {address}/24 dev lan")
        run("ip link set lan up")
        run("lictor secure init -folder=secure " + " ".join(f"-server={address}" for address in SERVERS.values()))
        self.root = Path("secure/operator/management-token").read_text().strip()
        self.start_servers()
        run(run("lictor secure join-token -folder=secure -node=client").splitlines()[0] + " -folder=client.d")
        os.environ["CONSUL_HTTP_ADDR"] = f"{AGENT}:8500"
        self.start_agent()
        until("the client agent is in the catalog", lambda: self.get("catalog/node/client"))

    def start(self, name: str, command: str) -> int:
        with open(f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(shlex.split(command), stdout=log, stderr=log)
        return self.processes[name].pid

    def stop(self, *names: str) -> None:
        for name in names:
            self.processes[name].kill()
            self.processes.pop(name).wait()

    def start_servers(self) -> None:
        for name, address in SERVERS.items():
            self.start(name, f"lictor agent -config-dir=secure/{name} -data-dir={name} -node={name} -client={address}")

    def start_agent(self, flags: str = "") -> None:
        addresses = f"-bind={AGENT} -client={AGENT} -grpc-port=8502"
        self.start("client", f"lictor agent -config-dir=client.d -data-dir=client -node=client {addresses} {flags}")

    def request(self, method: str, path: str, body: object = None, token: str = "") -> Any:
        data = None if body is None else json.dumps(body).encode()
        headers = {"X-Consul-Token": token or self.root}
        request = urllib.request.Request(f"http://{AGENT}:8500/v1/{path}", data, headers, method=method)
        with urllib.request.urlopen(request, timeout=30) as response:
            return json.loads(response.read() or "null")

    def get(self, path: str) -> Any:
        return self.request("GET", path)

    def put(self, path: str, body: object = None, token: str = "") -> Any:
        return self.request("PUT", path, body, token)

    def entry(self, kind: str, name: str, **fields: object) -> None:
        self.put("config", {"Kind": kind, "Name": name, **fields})

    def token(self, name: str, *others: str) -> str:
        """Writes NAME.token, with the identities of these services."""
        identities = [{"ServiceName": service} for service in (name, *others)]
        secret: str = self.put("acl/token", {"ServiceIdentities": identities})["SecretID"]
        Path(f"{name}.token").write_text(secret)
        return secret

    def token_path(self, name: str) -> str:
        token = self.request("GET", "acl/token/self", token=Path(f"{name}.token").read_text())
        return f"acl/token/{token['AccessorID']}"

    def register(self, name: str, port: int, proxy: object = None, **fields: object) -> None:
        """Registers a service and its sidecar with a token of their own."""
        connect = {"SidecarService": {"Check": PASSING, "Proxy": proxy}}
        self.put("agent/service/register", {"Name": name, "Port": port, "Connect": connect, **fields}, self.token(name))

    def start_envoy(self, name: str, admin_port: int, role: str = "", prefix: str = "") -> None:
        flags = f"-token-file={name}.token -grpc-addr={AGENT}:8502 -admin-bind=127.0.0.1:{admin_port}"
        Path(f"{name}.json").write_text(run(f"lictor connect envoy -bootstrap {flags} {role or '-sidecar-for=' + name}"))
        # With a short drain, a listener that is replaced without need loses its connections within the test.
        self.start(name, f"{prefix} envoy -c {name}.json --concurrency 1 --disable-hot-restart --drain-time-s 1 -l warning")
