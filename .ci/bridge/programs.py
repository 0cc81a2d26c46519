"""Real programs and many watchers, for .ci/bridge/run."""

import asyncio
import json
import os
import re
import resource
import time
from pathlib import Path
from typing import Self

from fleet import ROOT, Agent, run
from harness import Json, spawn, start_thread, wait

# A machine, a key, a token and a consistency mode.
type Query = tuple[Agent, str, str, str]


def without_consul_variables(*command: str) -> list[str]:
    """These variables lead to lictor's servers."""
    return ["env", *(f"--unset={name}" for name in os.environ if name.startswith("CONSUL_")), *command]


class Vault:
    """Stores its data, holds its lock and registers itself through the agent of a server."""

    def __init__(self) -> None:
        self.keys: Json = None

    def start(self, server: Agent) -> Self:
        agent = {"consul": {"address": f"{server.host}:8500", "token": ROOT}}
        self.address = f"http://{server.host}:8200"
        listener = {"tcp": {"address": f"{server.host}:8200", "tls_disable": True}}
        config = {"storage": agent, "service_registration": agent, "listener": listener, "api_addr": self.address, "disable_mlock": True}
        Path("vault.json").write_text(json.dumps(config))
        spawn("vault", *without_consul_variables("vault", "server", "-config=vault.json"))
        wait("Vault", lambda: "Sealed" in self.run("status", code=None))
        self.keys = self.keys or json.loads(self.run("operator", "init", "-key-shares=1", "-key-threshold=1", "-format=json"))
        self.run("operator", "unseal", self.keys["unseal_keys_b64"][0])
        wait("an active Vault", lambda: re.search(r"HA Mode +active", self.run("status", code=None)))
        return self

    def run(self, *arguments: str, code: int | None = 0) -> str:
        token = self.keys["root_token"] if self.keys else ""
        return run("env", f"VAULT_ADDR={self.address}", f"VAULT_TOKEN={token}", "vault", *arguments, code=code)


class Job:
    """A program under `consul lock` that records when it runs."""

    def __init__(self, name: str, machine: Agent) -> None:
        self.times = Path(f"{name}.times")
        self.times.write_text("")
        loop = f"while date +%s.%N >>{self.times}; do sleep 0.2; done"
        lock = without_consul_variables("consul", "lock", f"-http-addr={machine.host}:8500", "-shell=false", "app/job")
        self.process = spawn(name, *lock, "sh", "-c", loop)

    def ran(self) -> list[float]:
        return [float(line) for line in self.times.read_text().split()]


class Watchers:
    """Blocking queries of keys, each on a connection of its own."""

    def __init__(self, queries: list[Query]) -> None:
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
        self.values: list[str | None] = [None] * len(queries)
        self.errors: list[str] = []
        self.is_stopped = False
        self.thread = start_thread(lambda: asyncio.run(self.run(queries)))

    async def run(self, queries: list[Query]) -> None:
        tasks = [asyncio.create_task(self.watch(position, *query)) for position, query in enumerate(queries)]
        while not self.is_stopped:
            await asyncio.sleep(0.1)
        for task in tasks:
            task.cancel()

    async def watch(self, position: int, machine: Agent, key: str, token: str, mode: str) -> None:
        await asyncio.sleep(position / 500)
        index = "0"
        while True:
            reader, writer = await asyncio.open_connection(machine.host, 8500)
            try:
                writer.write(f"GET /v1/kv/{key}?raw&{mode}&index={index}&token={token} HTTP/1.0\r\n\r\n".encode())
                head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
            finally:
                writer.close()
            if " 200 " not in head.split("\r\n")[0]:
                self.errors.append(head[:30] + body)
                return
            [index] = re.findall(r"(?i)x-consul-index: (\d+)", head)
            self.values[position] = body

    def hear(self, value: int) -> float:
        """Returns how long it has taken."""
        took = wait(f"the value {value}", lambda: self.errors or set(self.values) == {str(value)}, 60)
        assert not self.errors, (len(self.errors), self.errors[0])
        return took

    def abandon(self) -> None:
        self.is_stopped = True
        self.thread.join()
        time.sleep(1)
