"""A secure cluster, set up in the working directory as for production. Needs root."""

import json
import re
from pathlib import Path

from harness import Api, run, spawn, within


class Agent(Api):
    """Its node, its process and its data directory have its name. Requests have the management token."""

    def __init__(self, name: str, address: str, *flags: str, client_address: str = "") -> None:
        super().__init__(client_address or address, Path("secure/operator/management-token").read_text().strip())
        self.name = name
        self.flags = [f"-node={name}", f"-data-dir={name}", f"-bind={address}", f"-client={self.host}", *flags]
        # The last byte of its address is its group, by which a firewall can select its packets.
        self.group = int(address.rpartition(".")[2])

    def start(self, *flags: str) -> None:
        spawn(self.name, "lictor", "agent", *self.flags, *flags, group=self.group)

    def await_catalog(self) -> None:
        within(60, f"{self.name} is in the catalog", lambda: self.get(f"catalog/node/{self.name}"))

    def policy_token(self, name: str, rules: str) -> str:
        self.put("acl/policy", {"Name": name, "Rules": rules})
        return str(self.put("acl/token", {"Policies": [{"Name": name}]})["SecretID"])

    def service_token(self, *services: str) -> str:
        identities = [{"ServiceName": service} for service in services]
        return str(self.put("acl/token", {"ServiceIdentities": identities})["SecretID"])


def start_servers(addresses: list[str], *flags: str) -> list[Agent]:
    run("lictor", "secure", "init", *(f"-server={address}" for address in addresses))
    servers = [Agent(f"server{number}", address, f"-config-dir=secure/server{number}", *flags) for number, address in enumerate(addresses, 1)]
    for server in servers:
        server.start()
    within(60, "the servers are up", lambda: len(servers[0].get("health/service/consul")) == len(servers))
    return servers


def start_client(name: str, address: str, *flags: str, client_address: str = "", config: object = None) -> Agent:
    """Invites and starts a client agent, whose configuration is in NAME.d."""
    [invitation] = re.findall(r"-invitation=\S+", run("lictor", "secure", "join-token", f"-node={name}"))
    run("lictor", "secure", "join", invitation, f"-folder={name}.d")
    if config:
        Path(f"{name}.d/scenario.json").write_text(json.dumps(config))

    agent = Agent(name, address, f"-config-dir={name}.d", *flags, client_address=client_address)
    agent.start()
    agent.await_catalog()
    return agent
