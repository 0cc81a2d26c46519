"""The agents of .ci/bridge/run, and the programs that use them throughout the move."""

import base64
import contextlib
import json
import signal
import threading
import time
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Self

import harness
from harness import REQUEST_ERRORS, Api, spawn, start_thread

ROOT = "00000000-0000-4000-8000-000000000001"
GOSSIP_KEY = base64.b64encode(bytes(range(32))).decode()
STOP = threading.Event()
run = partial(harness.run, with_stderr=True, timeout=200)


class Agent(Api):
    def __init__(self, name: str, host: int, servers: int = 0, token: str = ROOT) -> None:
        super().__init__(f"127.0.0.{host}", ROOT, timeout=70)
        self.name = name
        self.program = ""
        self.is_settled = False
        kind = "server" if servers else "client"
        config = {
            "node_name": name, "data_dir": name, "bind_addr": self.host, "client_addr": self.host, "encrypt": GOSSIP_KEY,
            "ca_file": "consul-agent-ca.pem", "cert_file": f"dc1-{kind}-consul-0.pem", "key_file": f"dc1-{kind}-consul-0-key.pem",
            "verify_incoming": True, "verify_outgoing": True, "verify_server_hostname": True, "ports": {"https": 8501},
            "connect": {"enabled": True}, "primary_datacenter": "dc1", "disable_update_check": True,
            "acl": {"enabled": True, "default_policy": "deny", "tokens": {"agent": token, "master" if servers else "default": token}},
        }  # fmt: skip
        config |= {"server": True, "bootstrap_expect": servers} if servers else {"limits": {"http_max_conns_per_client": 3000}}
        Path(f"{name}.json").write_text(json.dumps(config))

    def start(self, program: str) -> Self:
        joins = [f"-retry-join=127.0.0.{host}" for host in ([10, 11, 12] if program == "consul" else [21, 22, 23])]
        self.process = spawn(f"{self.name}-{program}", program, "agent", f"-config-file={self.name}.json", *joins)
        self.program = program
        return self

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.is_settled = False
        self.process.send_signal(how)
        self.process.wait(30)

    def passing(self, service: str = "web") -> dict[str, int | None]:
        return {row["Node"]["Node"]: row["Service"].get("Port") for row in self.get(f"health/service/{service}?passing")}

    def dns_response(self, name: str) -> str:
        return run("dig", f"@{self.host}", "-p", "8600", "+tries=1", "+time=3", name, code=None)


def repeat(step: Callable[[Agent], None], machine: Agent) -> None:
    """Runs a step until the end of the move. An agent that is away only delays it."""
    while not STOP.wait(0.2):
        with contextlib.suppress(*REQUEST_ERRORS):
            step(machine)


class Programs:
    """On each machine: DNS queries, a contender for one lock, a counter, and a watcher that keeps its index."""

    def __init__(self, machines: list[Agent]) -> None:
        self.empty: list[tuple[str, str, str]] = []
        self.queries: list[Agent] = []
        self.holds: list[tuple[float, float, str]] = []
        self.raised: list[int] = []
        self.unknown: list[int] = []
        self.seen: dict[Agent, tuple[int, int]] = {}
        steps = (self.resolve, self.contend, self.count, self.watch)
        self.threads = {(step.__name__, machine): start_thread(partial(repeat, step, machine)) for step in steps for machine in machines}

    def resolve(self, machine: Agent) -> None:
        was_settled, answer = machine.is_settled, machine.dns_response("web.service.consul")
        self.queries.append(machine)
        is_error = "SERVFAIL" in answer or "ANSWER:" not in answer
        if (was_settled and machine.is_settled) if is_error else "ANSWER: 0" in answer:
            self.empty.append((machine.name, machine.program, answer))

    def contend(self, machine: Agent) -> None:
        session = machine.put("session/create", {"TTL": "10s", "LockDelay": "2s"}, "")["ID"]
        if machine.put(f"kv/app/lock?acquire={session}", machine.name, ""):
            start = time.monotonic()
            time.sleep(0.3)
            end = time.monotonic()
            if machine.put(f"kv/app/lock?release={session}", machine.name, ""):
                self.holds.append((start, end, machine.program))
        machine.put(f"session/destroy/{session}", None, "")

    def count(self, machine: Agent) -> None:
        [row] = machine.get("kv/app/counter", "")
        value = int(base64.b64decode(row["Value"])) + 1
        self.unknown.append(value)
        if machine.put(f"kv/app/counter?cas={row['ModifyIndex']}", value, ""):
            self.raised.append(value)
        self.unknown.remove(value)

    def watch(self, machine: Agent) -> None:
        response = machine.request("GET", f"kv/app/watched?raw&wait=60s&index={self.seen.get(machine, (0, 0))[1]}", None, "")
        if response.status == 200:
            self.seen[machine] = (int(response.body), response.index)

    def check(self, agent: Agent) -> None:
        assert all(thread.is_alive() for thread in self.threads.values())
        STOP.set()
        for (step, _), thread in self.threads.items():
            thread.join(0 if step == "watch" else None)
        assert not self.empty, self.empty[0]
        print(f"ok: none of {len(self.queries)} DNS answers was empty")
        holds = sorted(self.holds)
        assert all(first[1] < second[0] for first, second in pairwise(holds))
        assert {hold[2] for hold in holds} == {"consul", "lictor"} and holds[-1][0] > time.monotonic() - 30
        print(f"ok: the lock was held {len(holds)} times, never twice at once")
        assert len(set(self.raised)) == len(self.raised) <= agent.get("kv/app/counter?raw") <= len(self.raised) + len(self.unknown)
        print(f"ok: the counter has all {len(self.raised)} updates; {len(self.unknown)} had no response")
