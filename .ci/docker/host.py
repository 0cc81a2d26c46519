"""For the tests behind `.ci/docker/run`: a production cluster, and a sync that uses its client agent over HTTPS."""

import json
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

NODE = "10.99.0.1"
SERVERS = ["10.99.0.11", "10.99.0.12", "10.99.0.13"]
RULES = 'service_prefix "web" { policy = "write" } agent "host1" { policy = "read" }'


def run(*command: str) -> str:
    result = subprocess.run(command, check=False, capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, result
    return result.stdout.strip()


def spawn(name: str, *command: str) -> subprocess.Popen[bytes]:
    """Starts a process, which ends with the namespace at the latest."""
    with open(f"{name}.log", "a") as log:
        return subprocess.Popen(command, stdout=log, stderr=log)


def api(path: str, body: object = None, host: str = "127.0.0.1") -> Any:
    token = Path("secure/operator/management-token").read_text().strip()
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://{host}:8500/v1/{path}", data, {"X-Consul-Token": token}, method="PUT" if data else "GET")
    return json.loads(urllib.request.urlopen(request, timeout=20).read() or "null")


def within(seconds: float, what: str, holds: Callable[[], object]) -> None:
    start = time.monotonic()
    error = None
    while time.monotonic() < start + seconds:
        try:
            if holds():
                print(f"ok after {time.monotonic() - start:4.2f} s: {what}")
                return
        except OSError as failure:
            error = failure
        time.sleep(0.05)
    raise AssertionError(f"not within {seconds} s: {what}") from error


def start_cluster() -> subprocess.Popen[bytes]:
    """Returns the client agent. The sync's token is in the file `token`."""
    run("lictor", "secure", "init", "-folder=secure", *(f"-server={address}" for address in SERVERS))
    for number, address in enumerate(SERVERS, 1):
        name = f"server{number}"
        run("ip", "address", "add", address, "dev", "lo")
        spawn(name, "lictor", "agent", f"-config-dir=secure/{name}", f"-data-dir={name}", f"-node={name}", f"-client={address}")
    within(60, "the servers are up", lambda: len(api("health/service/consul", host=SERVERS[0])) == 3)
    run(*run("lictor", "secure", "join-token", "-folder=secure", "-node=host1").split(), "-folder=client.d")
    agent = start_agent()
    Path("token").write_text(create_token("sync", RULES))
    # The mesh's CA signs the certificate of an invited agent.
    Path("ca.pem").write_text(api("connect/ca/roots")["Roots"][0]["RootCert"])
    return agent


def start_agent() -> subprocess.Popen[bytes]:
    flags = ["-config-dir=client.d", "-data-dir=client", "-node=host1", f"-bind={NODE}", "-https-port=8501"]
    agent = spawn("client", "lictor", "agent", *flags)
    within(60, "the client agent is up", lambda: api("catalog/node/host1"))
    return agent


def create_token(name: str, rules: str) -> str:
    api("acl/policy", {"Name": name, "Rules": rules})
    return str(api("acl/token", {"Policies": [{"Name": name}]})["SecretID"])


def sync_command(*flags: str) -> list[str]:
    return ["lictor", "sync", "docker", "-http-addr=https://127.0.0.1:8501", "-ca-file=ca.pem", "-token-file=token", *flags]


def catalog() -> list[Any]:
    """The node's services and checks, with the indexes of their last writes."""
    return [api("catalog/node/host1")["Services"], api("health/node/host1")]
