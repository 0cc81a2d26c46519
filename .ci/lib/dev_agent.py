#!/usr/bin/env python3
"""Tests the main job of `agent -dev` on any system: register, check, resolve, leave. Uses the default ports on loopback.

Usage: dev_agent.py COMMAND..., which runs lictor.
"""

import http.server
import json
import os
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

# Windows does not find a program by a relative path with slashes.
LICTOR = [os.path.normpath(sys.argv[1]), *sys.argv[2:]]
DNS = ("127.0.0.1", 8600)
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Service(http.server.BaseHTTPRequestHandler):
    status = 200

    def do_GET(self):
        self.send_response(Service.status)
        self.end_headers()

    def log_message(self, *_):
        pass


def request(path, body=None):
    data = None if body is None else json.dumps(body).encode()
    call = urllib.request.Request("http://127.0.0.1:8500" + path, data, method="PUT" if data else "GET")
    with OPENER.open(call, timeout=10) as response:
        return response.read()


def srv_query(name):
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return struct.pack("!6H", 7, 0, 1, 0, 0, 0) + labels + struct.pack("!B2H", 0, 33, 1)


def resolved_port(name):
    """The port of the first SRV record, or None."""
    query = srv_query(name)
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(2)
        client.sendto(query, DNS)
        reply = client.recv(4096)
    # The record begins with a pointer to its name, its type, class, TTL and length, a priority and a weight.
    return struct.unpack_from("!H", reply, len(query) + 16)[0] if reply[7] else None


def until(what, condition):
    deadline = time.monotonic() + 60
    error = None
    while time.monotonic() < deadline:
        try:
            if condition():
                print("ok:", what, flush=True)
                return
        except OSError as failure:
            error = failure
        time.sleep(0.2)
    sys.exit(f"FAILED: {what}: {error}")


def test(agent):
    service = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Service)
    threading.Thread(target=service.serve_forever, daemon=True).start()
    port = service.server_port
    until("the agent leads", lambda: b"8300" in request("/v1/status/leader"))
    check = {"HTTP": f"http://127.0.0.1:{port}/", "Interval": "1s"}
    request("/v1/agent/service/register", {"Name": "web", "Port": port, "Check": check})
    until("a passing service has an SRV record", lambda: resolved_port("web.service.consul") == port)

    # Windows reports both of these as errors of the agent's socket.
    for datagram in [srv_query("web.service.consul"), bytes(8000)] * 20:
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.sendto(datagram, DNS)
    assert resolved_port("web.service.consul") == port
    print("ok: departed clients and oversized queries do not delay DNS")

    Service.status = 500
    until("a failing service has none", lambda: resolved_port("web.service.consul") is None)
    until("the web UI is served", lambda: b"<html" in request("/ui/"))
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
