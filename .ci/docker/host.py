"""For the tests behind `.ci/docker/run`: a production cluster, and a sync that uses its client agent over HTTPS."""

from pathlib import Path

from cluster import Agent, start_client, start_servers
from harness import Json, run

NODE = "10.99.0.1"
SERVERS = ["10.99.0.11", "10.99.0.12", "10.99.0.13"]
RULES = 'service_prefix "web" { policy = "write" } agent "host1" { policy = "read" }'


def start_cluster() -> Agent:
    """Returns the client agent. The sync's token is in the file `token`."""
    for address in SERVERS:
        run("ip", "address", "add", address, "dev", "lo")
    start_servers(SERVERS)
    agent = start_client("host1", NODE, "-https-port=8501", client_address="127.0.0.1")

    Path("token").write_text(agent.policy_token("sync", RULES))
    # The mesh's CA signs the certificate of an invited agent.
    Path("ca.pem").write_text(agent.get("connect/ca/roots")["Roots"][0]["RootCert"])
    return agent


def sync_command(*flags: str) -> list[str]:
    return ["lictor", "sync", "docker", "-http-addr=https://127.0.0.1:8501", "-ca-file=ca.pem", "-token-file=token", *flags]


def catalog(agent: Agent) -> list[Json]:
    """The node's services and checks, with the indexes of their last writes."""
    return [agent.get("catalog/node/host1")["Services"], agent.get("health/node/host1")]
