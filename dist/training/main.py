"""Runs the workload that guides the optimisation of packaged binaries. Usage: main.py BINARY

The compiler optimises code that never runs here for size, so a new hot path needs a request in workload.py.
The numbers of requests are fixed, so that the profile hardly depends on the machine.
"""

import contextlib
import functools
import http.server
import json
import shutil
import socketserver
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import TypeVar

import workload
from cluster import (
    APPLICATION_TOKEN,
    CLIENTS,
    MANAGEMENT_TOKEN,
    PORTS,
    RECURSOR,
    SERVERS,
    Client,
    Cluster,
    TrainingError,
    address,
    retry,
)

Target = TypeVar("Target")
# Most requests go through client agents.
HOSTS = CLIENTS * 3 + SERVERS


def repeat(action: Callable[[Target, Random], None], targets: Sequence[Target], count: int) -> None:
    """Runs an action so often in all, with a thread for each target."""

    def run(number: int) -> None:
        rng = Random(number)
        for _ in range(count // len(targets)):
            action(targets[number], rng)

    with ThreadPoolExecutor(len(targets)) as pool:
        list(pool.map(run, range(len(targets))))


@contextlib.contextmanager
def background(action: Callable[[Client, Random], None], client: Client) -> Iterator[None]:
    stop = threading.Event()

    def run() -> None:
        rng = Random(0)
        while not stop.wait(0.1):
            action(client, rng)

    with ThreadPoolExecutor(1) as pool:
        task = pool.submit(run)
        try:
            yield
        finally:
            stop.set()
        task.result()


def clients() -> list[Client]:
    return [Client(host) for host in HOSTS]


def operator() -> Client:
    return Client(SERVERS[0], MANAGEMENT_TOKEN)


def train_writes(cluster: Cluster) -> None:
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda node: workload.add_node(operator(), node), range(workload.NODES)))
    workload.add_settings(operator())
    repeat(workload.deploy, clients(), 200)
    cluster.restart_agent(SERVERS[-1])


def train_reads() -> None:
    recursor = socketserver.UDPServer((address(RECURSOR), PORTS["dns"]), workload.Recursor)
    threading.Thread(target=recursor.serve_forever, daemon=True).start()
    with contextlib.ExitStack() as tasks:
        for change in (workload.change_health, workload.change_settings):
            tasks.enter_context(background(change, operator()))
        for path in workload.WATCHES:
            for host in CLIENTS:
                tasks.enter_context(background(functools.partial(workload.watch, path), Client(host)))
        repeat(workload.refresh, clients(), 3000)
        repeat(workload.read, clients(), 20000)
        repeat(workload.read_lists, clients(), 600)
        repeat(workload.resolve, HOSTS, 1000)


def train_lone_requests() -> None:
    client = Client(CLIENTS[0], MANAGEMENT_TOKEN)
    client.put("/v1/agent/service/register", {"Name": "scheduler"})
    session = json.loads(client.put("/v1/session/create", {"TTL": "60s"}))["ID"]
    repeat(functools.partial(workload.operate, session), [client], 500)


def train_proxies(cluster: Cluster) -> None:
    caller, callee = CLIENTS

    def sidecar(name: str, host: int, *flags: str) -> None:
        agent = [f"-http-addr={address(host)}:{PORTS['http']}", f"-token={APPLICATION_TOKEN}"]
        common = [f"-name={name}", "-drain=0s", "-grace=1s", f"-upstream-bind={address(host)}"]
        cluster.spawn(name, "sidecar", *agent, *common, *flags)

    def mesh_sidecar(name: str, host: int, port: int, *flags: str) -> None:
        # By default, a mesh proxy listens on all addresses.
        proxy = {"address": address(host), "port": 19100, "proxy": {"config": {"bind_address": address(host)}}}
        service = {"name": name, "port": port, "connect": {"sidecar_service": proxy}}
        (cluster.directory / f"{name}.json").write_text(json.dumps({"service": service}))
        sidecar(name, host, "-connect", f"-service={name}.json", *flags)

    def call_once(port: int) -> None:
        Client(caller, port=port).get("/")

    operator().put("/v1/config", {"Kind": "service-defaults", "Name": "orders", "Protocol": "http"})
    sources = [{"Name": "shop", "Action": "allow"}]
    operator().put("/v1/config", {"Kind": "service-intentions", "Name": "orders", "Sources": sources})
    application = http.server.ThreadingHTTPServer(("127.0.0.1", 0), workload.Application)
    threading.Thread(target=application.serve_forever, daemon=True).start()
    check = f"-check=http://127.0.0.1:{application.server_port}/ready"
    mesh_sidecar("orders", callee, application.server_port, check)
    mesh_sidecar("shop", caller, 19000, "-check=none", "-upstream=orders:19001")
    sidecar("stock", callee, "-address=127.0.0.1", f"-port={application.server_port}")
    sidecar("admin", caller, "-upstream=stock:19002", "-http-upstream=stock:19003", f"-http-proxy={address(caller)}:19004")
    for port, count in ((19001, 6000), (19002, 6000), (19003, 20000)):
        retry(functools.partial(call_once, port))
        repeat(workload.call, [Client(caller, port=port) for _ in range(4)], count)
    repeat(workload.call_by_name, [Client(caller, port=19004) for _ in range(4)], 4000)
    train_gateway(cluster)
    for name in ("admin", "shop", "stock", "orders"):
        cluster.stop(name)


def train_gateway(cluster: Cluster) -> None:
    """Publishes the service `stock`. The visitor is curl, since Python has no client for HTTP/2."""
    host = address(CLIENTS[0])
    agent = [f"-http-addr={host}:{PORTS['http']}", f"-token={MANAGEMENT_TOKEN}"]
    files = [f"-cert={cluster.directory}/dc1-server-consul-0.pem", f"-key={cluster.directory}/dc1-server-consul-0-key.pem"]
    cluster.run("gateway", "init", *agent, "-http-port=19080", "-https-port=19443", *files)
    cluster.run("gateway", "publish", *agent, "stock", "localhost")
    cluster.spawn("edge", "gateway", "run", *agent, f"-bind={host}", "-drain=0s", "-grace=1s")
    (cluster.directory / "upload").write_bytes(bytes(300_000))

    def visit(count: int, *options: str) -> None:
        route = ["--noproxy", "*", "--cacert", "consul-agent-ca.pem", "--connect-to", f"::{host}:19443"]
        headers = [part for header in workload.BROWSER_HEADERS for part in ("--header", header)]
        url = f"https://localhost/items/[1-{count}]?fields=state"
        quiet = ["--no-progress-meter", "--fail", "--fail-early"]
        command = ["curl", "--disable", *quiet, *route, *headers, *options, url]
        result = subprocess.run(
            command, cwd=cluster.directory, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, check=False
        )
        if result.returncode:
            raise TrainingError(f"a request through the gateway has failed ({result.stderr.strip()}): see edge.log")

    retry(functools.partial(visit, 1))
    for protocol in ("--http1.1", "--http2"):
        parallel = [protocol, "--parallel", "--parallel-max", "4"]
        visit(8000, *parallel)
        visit(1000, *parallel, "--data", "item=7&count=2")
        visit(100, protocol, "--data-binary", "@upload")
    visit(300, "--http1.1", "--header", "Connection: close")
    cluster.stop("edge")


def train_restore(cluster: Cluster) -> None:
    agent = [f"-http-addr={address(SERVERS[0])}:{PORTS['http']}", f"-token={MANAGEMENT_TOKEN}"]
    for command in ("save", "restore"):
        cluster.run("snapshot", command, *agent, "backup.snap")
    cluster.restart_agent(SERVERS[1])


@contextlib.contextmanager
def running_cluster(binary: Path, consensus: str) -> Iterator[Cluster]:
    directory = Path(tempfile.mkdtemp(prefix="lictor-training-"))
    print(f"training with {consensus}; after a failure, the logs stay in {directory}", flush=True)
    with contextlib.closing(Cluster(binary, directory, consensus)) as cluster:
        cluster.start()
        yield cluster
        cluster.stop_all()
    shutil.rmtree(directory)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    binary = Path(sys.argv[1]).resolve()
    with running_cluster(binary, "raft") as cluster:
        train_writes(cluster)
        train_reads()
        train_lone_requests()
        train_proxies(cluster)
        train_restore(cluster)
    with running_cluster(binary, "paxos") as cluster:
        train_writes(cluster)


if __name__ == "__main__":
    main()
