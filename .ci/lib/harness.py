"""Commands, processes, waiting and HTTP for the scenarios in Python. `dev_agent.py` also imports this on Windows and macOS."""

import contextlib
import http.client
import http.server
import json
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, override

type Json = Any
type Condition = Callable[[], object]

REQUEST_ERRORS = (OSError, http.client.HTTPException)
# Built once, since each opener loads the system's CA certificates.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
# By name. Those that a scenario does not stop end with its namespace.
processes: dict[str, subprocess.Popen[bytes]] = {}


def run(*command: str | Path, code: int | None = 0, with_stderr: bool = False, user: str | None = None, timeout: float = 120) -> str:
    """The output of a command that must exit with `code`, unless that is None."""
    result = subprocess.run(command, capture_output=True, text=True, user=user, timeout=timeout, check=False)
    assert code in (None, result.returncode), result
    return (result.stdout + result.stderr if with_stderr else result.stdout).strip()


def spawn(name: str, *command: str | Path, user: str | None = None, group: int | None = None, stdin: int | None = None) -> subprocess.Popen[bytes]:
    """Starts a process that writes to NAME.log."""
    with open(f"{name}.log", "ab") as log:
        processes[name] = subprocess.Popen(command, stdin=stdin, stdout=log, stderr=log, user=user, group=group)
    return processes[name]


def stop(name: str) -> int:
    """Sends SIGTERM, and returns the exit code."""
    processes[name].terminate()
    return processes.pop(name).wait(60)


def kill(*names: str) -> None:
    for name in names:
        processes[name].kill()
        processes.pop(name).wait(60)


def memory_mib(name: str, field: str) -> float:
    """A field of the process's status, such as VmRSS."""
    status = Path(f"/proc/{processes[name].pid}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) / 1024


def start_thread(task: Callable[[], object]) -> threading.Thread:
    thread = threading.Thread(target=task, daemon=True)
    thread.start()
    return thread


def wait(what: str, condition: Condition, seconds: float = 90) -> float:
    """The seconds until the condition holds. A failed request is retried."""
    start = time.monotonic()
    error = None
    while time.monotonic() < start + seconds:
        try:
            if condition():
                return time.monotonic() - start
        except REQUEST_ERRORS as failure:
            error = failure
        time.sleep(0.05)
    raise AssertionError(f"not within {seconds} s: {what}") from error


def within(seconds: float, what: str, condition: Condition) -> None:
    print(f"ok after {wait(what, condition, seconds):.2f} s: {what}", flush=True)


def fetch(url: str, timeout: float = 20, **headers: str) -> str:
    with OPENER.open(urllib.request.Request(url, headers=headers), timeout=timeout) as response:
        return str(response.read(), "utf-8").strip()


@dataclass
class Response:
    status: int
    body: bytes
    index: int


class Api:
    """An agent's HTTP API and DNS server, at their default ports."""

    def __init__(self, host: str, token: str = "", timeout: float = 20) -> None:
        self.host = host
        self.token = token
        self.timeout = timeout

    def request(self, method: str, path: str, body: object = None, token: str | None = None) -> Response:
        """An empty `token` selects the agent's default token."""
        data = None if body is None else json.dumps(body, separators=(",", ":"))
        with contextlib.closing(http.client.HTTPConnection(self.host, 8500, self.timeout)) as connection:
            connection.request(method, f"/v1/{path}", data, {"X-Consul-Token": self.token if token is None else token})
            response = connection.getresponse()
            return Response(response.status, response.read(), int(response.getheader("X-Consul-Index", 0)))

    def expect(self, method: str, path: str, body: object = None, token: str | None = None) -> Json:
        """The decoded body of a request that must succeed."""
        response = self.request(method, path, body, token)
        if response.status != 200:
            raise OSError(f"{method} {self.host}/v1/{path}: {response}")
        return json.loads(response.body or "null")

    def get(self, path: str, token: str | None = None) -> Json:
        return self.expect("GET", path, None, token)

    def put(self, path: str, body: object = None, token: str | None = None) -> Json:
        return self.expect("PUT", path, body, token)

    def dig(self, *query: str) -> list[str]:
        return run("dig", "+short", "-p8600", f"@{self.host}", *query).splitlines()


class QuietHandler(http.server.BaseHTTPRequestHandler):
    @override
    def log_message(self, format: str, *arguments: object) -> None:
        pass


class Server(http.server.ThreadingHTTPServer):
    """An HTTP server that runs in a thread."""

    request_queue_size = 128

    def __init__(self, handler: type[QuietHandler], host: str = "127.0.0.1", port: int = 0) -> None:
        super().__init__((host, port), handler)
        start_thread(self.serve_forever)
