"""The step `idle` of `.ci/docker/run`: tests the cost of a sync with 500 idle containers, which are copies of a recorded one."""

import json
import os
import socket
import time
import urllib.parse
from pathlib import Path

from harness import QuietHandler, Server, memory_mib, run, spawn, start_thread, within
from host import NODE, catalog, start_cluster, sync_command

COUNT = 500
SECONDS = 60
# Docker's default.
HEALTHCHECK_SECONDS = 30
RECORDINGS = Path(__file__).parents[2] / "agent/tests/malformed/corpus/docker_response/good"
IDS = [f"{number:064x}" for number in range(COUNT)]
# As many bytes as Compose's own labels have.
LABELS = {"SERVICE_NAME": "web"} | {f"com.docker.compose.label-{number}": "x" * 32 for number in range(10)}


def responses() -> dict[str, bytes]:
    inspection = json.loads((RECORDINGS / "docker_healthy.json").read_text())
    inspection["Config"]["Labels"] = LABELS
    summary = json.loads((RECORDINGS / "docker_list.json").read_text())[-1]
    bodies = {f"/v1.41/containers/{id}/json": inspection | {"Id": id, "Name": f"/web-{id[-3:]}"} for id in IDS}
    bodies["/v1.41/info"] = {"Name": "host1"}
    bodies["/v1.41/containers/json"] = [summary | {"Id": id, "Labels": LABELS} for id in IDS]
    return {path: json.dumps(body).encode() for path, body in bodies.items()} | {"/_ping": b"OK"}


class Engine(QuietHandler):
    bodies = responses()

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Api-Version", "1.41")
        self.end_headers()
        if self.path.startswith("/v1.41/events"):
            self.send_healthchecks()
        else:
            self.wfile.write(self.bodies[self.path])

    def send_healthchecks(self) -> None:
        filters = json.loads(urllib.parse.parse_qs(self.path.partition("?")[2])["filters"][0])
        prefixes = tuple(filters.get("event", [""]))
        for id in IDS * 20:
            for action in ["exec_create: true", "exec_start: true", "exec_die"]:
                if action.startswith(prefixes):
                    self.wfile.write(json.dumps({"Action": action, "Actor": {"ID": id, "Attributes": LABELS}}).encode() + b"\n")
                time.sleep(HEALTHCHECK_SECONDS / COUNT / 3)


def accept_checks() -> None:
    with socket.create_server((NODE, 8080), backlog=COUNT) as listener:
        while True:
            listener.accept()[0].close()


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


run("ip", "address", "add", NODE, "dev", "lo")
agent = start_cluster()
engine = Server(Engine)
start_thread(accept_checks)
os.environ["DOCKER_HOST"] = f"tcp://127.0.0.1:{engine.server_port}"
sync = spawn("sync", *sync_command())
within(120, f"{COUNT} instances pass", lambda: len(agent.get("health/service/web?passing")) == COUNT)
time.sleep(15)

before = catalog(agent)
start = cpu_seconds(sync.pid)
time.sleep(SECONDS)
percent = (cpu_seconds(sync.pid) - start) / SECONDS * 100
peak = memory_mib("sync", "VmHWM")
heap = memory_mib("sync", "RssAnon")
print(f"{COUNT} idle containers for {SECONDS} s: {percent:.2f} % of a core; at most {peak:.1f} MiB resident since the start, now {heap:.1f} MiB of heap")
assert catalog(agent) == before, "the catalog was written"
assert percent <= 1 and peak <= 30, "the limits are 1 % and 30 MiB, for a release build"
