"""The agents of .ci/bridge/run, and the programs that use them throughout the move."""

import base64
import http.client
import json
import signal
import subprocess
import threading
import time
from itertools import pairwise
from pathlib import Path

ROOT = "00000000-0000-4000-8000-000000000001"
GOSSIP_KEY = base64.b64encode(bytes(range(32))).decode()
STOP = threading.Event()


def run(*command, code=0):
    done = subprocess.run(command, capture_output=True, text=True, timeout=200, check=False)
    assert code in (None, done.returncode), (command, done.stdout, done.stderr)
    return done.stdout + done.stderr


def until(what, holds, seconds=90):
    """Returns how long it has taken."""
    start = time.monotonic()
    while True:
        try:
            if last := holds():
                return time.monotonic() - start
        except (OSError, http.client.HTTPException) as error:
            last = error
        assert time.monotonic() - start < seconds, f"{what}: {last}"
        time.sleep(0.1)


def repeat(step):
    """Runs a step again and again in a thread. An agent that is away only delays it."""

    def loop():
        while not STOP.wait(0.2):
            try:
                step()
            except (OSError, http.client.HTTPException):
                pass

    thread = threading.Thread(target=loop, daemon=True)
    thread.start()
    return thread


class Agent:
    def __init__(self, name, host, servers=0, token=ROOT):
        self.name, self.ip, self.program, self.is_settled = name, f"127.0.0.{host}", None, False
        kind = "server" if servers else "client"
        config = {
            "node_name": name, "data_dir": name, "bind_addr": self.ip, "client_addr": self.ip, "encrypt": GOSSIP_KEY,
            "ca_file": "consul-agent-ca.pem", "cert_file": f"dc1-{kind}-consul-0.pem", "key_file": f"dc1-{kind}-consul-0-key.pem",
            "verify_incoming": True, "verify_outgoing": True, "verify_server_hostname": True, "ports": {"https": 8501},
            "connect": {"enabled": True}, "primary_datacenter": "dc1", "disable_update_check": True,
            "acl": {"enabled": True, "default_policy": "deny", "tokens": {"agent": token}},
        }  # fmt: skip
        config["acl"]["tokens"]["master" if servers else "default"] = token
        config |= {"server": True, "bootstrap_expect": servers} if servers else {"limits": {"http_max_conns_per_client": 3000}}
        Path(f"{name}.json").write_text(json.dumps(config))

    def start(self, program):
        joins = [f"-retry-join=127.0.0.{host}" for host in ([10, 11, 12] if program == "consul" else [21, 22, 23])]
        with open(f"{self.name}-{program}.log", "a") as log:
            self.process = subprocess.Popen([program, "agent", f"-config-file={self.name}.json", *joins], stdout=log, stderr=log)
        self.program = program
        return self

    def stop(self, how=signal.SIGKILL):
        self.is_settled = False
        self.process.send_signal(how)
        self.process.wait(30)

    def request(self, method, path, body=None, token=ROOT):
        """The status, the body and the index."""
        connection = http.client.HTTPConnection(self.ip, 8500, timeout=70)
        connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body), {"X-Consul-Token": token})
        response = connection.getresponse()
        text = response.read().decode()
        connection.close()
        return response.status, json.loads(text) if response.status == 200 and text else text, int(response.getheader("X-Consul-Index", 0))

    def expect(self, method, path, body=None, token=ROOT):
        status, result, _ = self.request(method, path, body, token)
        if status != 200:
            raise OSError(f"{self.name}: {path}: {status} {result}")
        return result

    def get(self, path, token=ROOT):
        return self.expect("GET", path, None, token)

    def put(self, path, body=None, token=ROOT):
        return self.expect("PUT", path, body, token)

    def passing(self, service="web"):
        return {row["Node"]["Node"]: row["Service"].get("Port") for row in self.get(f"health/service/{service}?passing")}

    def dig(self, name):
        return run("dig", f"@{self.ip}", "-p", "8600", "+tries=1", "+time=3", name, code=None)


class Programs:
    """On each machine: DNS queries, a contender for one lock, a counter, and a watcher that keeps its index."""

    def __init__(self, machines):
        self.empty, self.queries, self.holds, self.raised, self.unknown, self.seen = [], [], [], [], [], {}
        steps = (self.resolve, self.contend, self.count, self.watch)
        self.threads = {(step.__name__, one): repeat(lambda step=step, one=one: step(one)) for step in steps for one in machines}

    def resolve(self, machine):
        was_settled, answer = machine.is_settled, machine.dig("web.service.consul")
        self.queries.append(machine)
        is_error = "SERVFAIL" in answer or "ANSWER:" not in answer
        if (was_settled and machine.is_settled) if is_error else "ANSWER: 0" in answer:
            self.empty.append((machine.name, machine.program, answer))

    def contend(self, machine):
        session = machine.put("session/create", {"TTL": "10s", "LockDelay": "2s"}, "")["ID"]
        if machine.put(f"kv/app/lock?acquire={session}", machine.name, ""):
            start = time.monotonic()
            time.sleep(0.3)
            end = time.monotonic()
            if machine.put(f"kv/app/lock?release={session}", machine.name, ""):
                self.holds.append((start, end, machine.program))
        machine.put(f"session/destroy/{session}", None, "")

    def count(self, machine):
        [row] = machine.get("kv/app/counter", "")
        value = int(base64.b64decode(row["Value"])) + 1
        self.unknown.append(value)
        if machine.put(f"kv/app/counter?cas={row['ModifyIndex']}", value, ""):
            self.raised.append(value)
        self.unknown.remove(value)

    def watch(self, machine):
        status, value, index = machine.request("GET", f"kv/app/watched?raw&wait=60s&index={self.seen.get(machine, (0, 0))[1]}", None, "")
        if status == 200:
            self.seen[machine] = (value, index)

    def check(self, agent):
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
