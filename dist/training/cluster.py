"""Three servers and two client agents on loopback, with TLS, encrypted gossip and default deny."""

import base64
import contextlib
import http.client
import json
import os
import subprocess
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

SERVERS = (1, 2, 3)
CLIENTS = (4, 5)
CLIENT_WITHOUT_GOSSIP = 5
RECURSOR = 6
# Not the defaults, on which an agent of this machine may listen.
PORTS = {"server": 18300, "serf_lan": 18301, "serf_wan": 18302, "http": 18500, "dns": 18600, "grpc_tls": -1}
MANAGEMENT_TOKEN = str(uuid.uuid4())
APPLICATION_TOKEN = str(uuid.uuid4())
RULES = """
node_prefix "" { policy = "read" }
service_prefix "" { policy = "write" }
session_prefix "" { policy = "write" }
key_prefix "settings/" { policy = "write" }
"""
TIMEOUT = 60


class TrainingError(Exception):
    pass


def address(host: int) -> str:
    return f"127.213.{os.getpid() % 256}.{host}"


def retry(action: Callable[[], object]) -> None:
    """Repeats an action until it succeeds."""
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, http.client.HTTPException, TrainingError):
            action()
            return
        time.sleep(0.2)
    action()


class Client:
    """One HTTP connection."""

    def __init__(self, host: int, token: str = APPLICATION_TOKEN, port: int = PORTS["http"]) -> None:
        self.connection = http.client.HTTPConnection(address(host), port, timeout=TIMEOUT)
        self.headers = {"X-Consul-Token": token, "User-Agent": "training", "Accept": "*/*"}
        self.index = "0"

    def send(self, method: str, path: str, body: object = None) -> bytes:
        self.connection.request(method, path, None if body is None else json.dumps(body).encode(), self.headers)
        response = self.connection.getresponse()
        content = response.read()
        if response.status != 200:
            raise TrainingError(f"{method} {path}: status {response.status}: {content[:200]!r}")
        self.index = response.getheader("X-Consul-Index", "0")
        return content

    def get(self, path: str) -> bytes:
        return self.send("GET", path)

    def put(self, path: str, body: object = None) -> bytes:
        return self.send("PUT", path, body)


class Cluster:
    def __init__(self, binary: Path, directory: Path, consensus: str) -> None:
        self.binary = binary
        self.directory = directory
        self.consensus = consensus
        self.gossip_key = base64.b64encode(os.urandom(32)).decode()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self) -> None:
        for command in ("ca create", "cert create -server", "cert create -client"):
            self.run("tls", *command.split())
        for host in SERVERS + CLIENTS:
            self.start_agent(host)
        for host in SERVERS + CLIENTS:
            self.await_agent(host)
        operator = Client(SERVERS[0], MANAGEMENT_TOKEN)
        operator.put("/v1/acl/policy", {"Name": "application", "Rules": RULES})
        operator.put("/v1/acl/token", {"SecretID": APPLICATION_TOKEN, "Policies": [{"Name": "application"}]})

    def config(self, host: int) -> dict[str, Any]:
        role = "server" if host in SERVERS else "client"
        tokens = {"initial_management": MANAGEMENT_TOKEN, "agent": MANAGEMENT_TOKEN, "dns": APPLICATION_TOKEN}
        tls = {
            "ca_file": "consul-agent-ca.pem",
            "cert_file": f"dc1-{role}-consul-0.pem",
            "key_file": f"dc1-{role}-consul-0-key.pem",
            "verify_incoming": True,
            "verify_outgoing": True,
            "verify_server_hostname": True,
        }
        config: dict[str, Any] = {
            "node_name": f"{role}-{host}",
            "data_dir": f"data-{host}",
            "bind_addr": address(host),
            "client_addr": address(host),
            "ports": PORTS,
            "retry_join": [address(server) for server in SERVERS],
            "recursors": [f"{address(RECURSOR)}:{PORTS['dns']}"],
            "encrypt": self.gossip_key,
            "tls": {"internal_rpc": tls},
            "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens},
            "telemetry": {"prometheus_retention_time": "1m"},
        }
        if host in SERVERS:
            config |= {"server": True, "bootstrap_expect": len(SERVERS), "consensus": self.consensus}
        if host == CLIENT_WITHOUT_GOSSIP:
            del config["encrypt"]
            config["disable_gossip"] = True
            config["retry_join"] = [f"{address(server)}:{PORTS['server']}" for server in SERVERS]
        return config

    def start_agent(self, host: int) -> None:
        (self.directory / f"{host}.json").write_text(json.dumps(self.config(host)))
        self.spawn(f"agent-{host}", "agent", f"-config-file={host}.json")

    def await_agent(self, host: int) -> None:
        retry(lambda: Client(host, MANAGEMENT_TOKEN).get("/v1/catalog/services?consistent"))

    def restart_agent(self, host: int) -> None:
        self.stop(f"agent-{host}")
        self.start_agent(host)
        self.await_agent(host)

    def spawn(self, name: str, *arguments: str) -> None:
        # The caller's other variables may lead to a real cluster.
        environment = {"PATH": os.environ["PATH"]}
        with (self.directory / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(
                [self.binary, *arguments], cwd=self.directory, env=environment, stdout=log, stderr=log
            )

    def wait(self, name: str) -> int:
        status = self.processes[name].wait(TIMEOUT)
        del self.processes[name]
        return status

    def run(self, command: str, *arguments: str) -> None:
        self.spawn(command, command, *arguments)
        if self.wait(command) != 0:
            raise TrainingError(f"lictor {command} has failed: see {command}.log")

    def stop(self, name: str) -> None:
        # The status cannot show a failure, since a server also exits with 1 after SIGTERM.
        if self.processes[name].poll() is not None:
            raise TrainingError(f"{name} has exited during the training: see {name}.log")
        self.processes[name].terminate()
        if self.wait(name) < 0:
            raise TrainingError(f"{name} was ended by a signal, so it has written no profile")

    def stop_all(self) -> None:
        for name in reversed(list(self.processes)):
            self.stop(name)

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()
