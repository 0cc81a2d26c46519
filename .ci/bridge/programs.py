"""Real programs and many watchers, for .ci/bridge/run."""

import asyncio
import json
import os
import re
import resource
import subprocess
import threading
import time
from pathlib import Path

from fleet import ROOT, run, until


def spawn(name, *command, **variables):
    """Starts a program without the variables that lead to lictor's servers."""
    environment = {key: value for key, value in os.environ.items() if not key.startswith("CONSUL_")} | variables
    with open(f"{name}.log", "a") as log:
        return subprocess.Popen(command, env=environment, stdout=log, stderr=log)


class Vault:
    """Stores its data, holds its lock and registers itself through the agent of a server."""

    def __init__(self):
        self.keys = None

    def start(self, server):
        agent = {"consul": {"address": f"{server.ip}:8500", "token": ROOT}}
        self.address = f"http://{server.ip}:8200"
        listener = {"tcp": {"address": f"{server.ip}:8200", "tls_disable": True}}
        config = {"storage": agent, "service_registration": agent, "listener": listener, "api_addr": self.address, "disable_mlock": True}
        Path("vault.json").write_text(json.dumps(config))
        self.process = spawn("vault", "vault", "server", "-config=vault.json")
        until("Vault", lambda: "Sealed" in self.run("status", code=None))
        self.keys = self.keys or json.loads(self.run("operator", "init", "-key-shares=1", "-key-threshold=1", "-format=json"))
        self.run("operator", "unseal", self.keys["unseal_keys_b64"][0])
        until("an active Vault", lambda: re.search(r"HA Mode +active", self.run("status", code=None)))
        return self

    def run(self, *arguments, code=0):
        token = self.keys["root_token"] if self.keys else ""
        return run("env", f"VAULT_ADDR={self.address}", f"VAULT_TOKEN={token}", "vault", *arguments, code=code)

    def stop(self):
        self.process.terminate()
        self.process.wait(60)


class Job:
    """A program under `consul lock` that records when it runs."""

    def __init__(self, name, machine):
        self.times = Path(f"{name}.times")
        self.times.write_text("")
        loop = f"while date +%s.%N >>{self.times}; do sleep 0.2; done"
        self.process = spawn(name, "consul", "lock", f"-http-addr={machine.ip}:8500", "-shell=false", "app/job", "sh", "-c", loop)

    def ran(self):
        return [float(line) for line in self.times.read_text().split()]

    def stop(self):
        self.process.terminate()
        self.process.wait(60)


class Watchers:
    """Blocking queries of keys, each on a connection of its own. `queries` has their machines, keys, tokens and modes."""

    def __init__(self, queries):
        resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
        self.values, self.errors, self.is_stopped = [None] * len(queries), [], False
        self.thread = threading.Thread(target=asyncio.run, args=[self.run(queries)], daemon=True)
        self.thread.start()

    async def run(self, queries):
        tasks = [asyncio.create_task(self.watch(position, *query)) for position, query in enumerate(queries)]
        while not self.is_stopped:
            await asyncio.sleep(0.1)
        for task in tasks:
            task.cancel()

    async def watch(self, position, machine, key, token, mode):
        await asyncio.sleep(position / 500)
        index = 0
        while True:
            reader, writer = await asyncio.open_connection(machine.ip, 8500)
            try:
                writer.write(f"GET /v1/kv/{key}?raw&{mode}&index={index}&token={token} HTTP/1.0\r\n\r\n".encode())
                head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
            finally:
                writer.close()
            if " 200 " not in head.split("\r\n")[0]:
                self.errors.append(head[:30] + body)
                return
            index = re.search(r"(?i)x-consul-index: (\d+)", head)[1]
            self.values[position] = body

    def hear(self, value):
        """Returns how long it has taken."""
        took = until(f"the value {value}", lambda: self.errors or set(self.values) == {str(value)}, 60)
        assert not self.errors, (len(self.errors), self.errors[0])
        return took

    def abandon(self):
        self.is_stopped = True
        self.thread.join()
        time.sleep(1)
