#!/usr/bin/env python3
"""Tests the main job of `agent -dev` on any system: register, check, resolve, leave. Uses the default ports on loopback.

Usage: dev_agent.py COMMAND..., which runs lictor.
"""

import os
import socket
import struct
import subprocess
import sys
import tempfile

from harness import Api, QuietHandler, Server, fetch, within

# Windows does not find a program by a relative path with slashes.
LICTOR = [os.path.normpath(sys.argv[1]), *sys.argv[2:]]
DNS = ("127.0.0.1", 8600)
AGENT = Api("127.0.0.1", timeout=10)


class Service(QuietHandler):
    status = 200

    def do_GET(self) -> None:
        self.send_response(Service.status)
        self.end_headers()


def srv_query(name: str) -> bytes:
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return struct.pack("!6H", 7, 0, 1, 0, 0, 0) + labels + struct.pack("!B2H", 0, 33, 1)


def resolved_port(name: str) -> int | None:
    """The port of the first SRV record, or None."""
    query = srv_query(name)
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(2)
        client.sendto(query, DNS)
        reply = client.recv(4096)
    # The record begins with a pointer to its name, its type, class, TTL and length, a priority and a weight.
    return struct.unpack_from("!H", reply, len(query) + 16)[0] if reply[7] else None


def test(agent: subprocess.Popen[bytes]) -> None:
    port = Server(Service).server_port
    within(60, "the agent leads", lambda: "8300" in AGENT.get("status/leader"))
    check = {"HTTP": f"http://127.0.0.1:{port}/", "Interval": "1s"}
    AGENT.put("agent/service/register", {"Name": "web", "Port": port, "Check": check})
    within(60, "a passing service has an SRV record", lambda: resolved_port("web.service.consul") == port)

    # Windows reports both of these as errors of the agent's socket.
    for datagram in [srv_query("web.service.consul"), bytes(8000)] * 20:
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.sendto(datagram, DNS)
    assert resolved_port("web.service.consul") == port
    print("ok: departed clients and oversized queries do not delay DNS")

    Service.status = 500
    within(60, "a failing service has none", lambda: resolved_port("web.service.consul") is None)
    within(60, "the web UI is served", lambda: "<html" in fetch("http://127.0.0.1:8500/ui/", 10))
    second = subprocess.run([*LICTOR, "agent", "-dev"], capture_output=True, text=True, timeout=60, check=False)
    assert second.returncode == 1 and "holds the port" in second.stderr, second
    print("ok: a second agent is refused the ports")
    with tempfile.TemporaryDirectory() as directory:
        for verb in ["save", "save", "inspect"]:
            subprocess.run([*LICTOR, "snapshot", verb, os.path.join(directory, "backup")], timeout=60, check=True, stdout=subprocess.DEVNULL)
    print("ok: a private file is written and replaced")
    subprocess.run([*LICTOR, "leave"], timeout=60, check=True)
    assert agent.wait(60) == 0
    print("ok: the agent leaves")


with subprocess.Popen([*LICTOR, "agent", "-dev", "-log-level=warn"]) as process:
    try:
        test(process)
    finally:
        process.kill()
