"""The steps `docker` and `podman` of `.ci/docker/run`. A time limit begins when the engine's command has returned."""

import contextlib
import json
import os
import shutil
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from harness import Json, fetch, kill, run, spawn, stop, within
from host import NODE, catalog, start_cluster, sync_command

ENGINE = sys.argv[1]
SOCKET = os.environ["DOCKER_HOST"]
IMAGE = "localhost/web-image:1"
HEALTHCHECK = ["--health-cmd=test ! -e /tmp/bad", "--health-interval=1s", "--health-retries=1"]


def engine(*arguments: str) -> str:
    output = run(ENGINE, *arguments)
    # The MAC address of Podman's bridge changes with its containers. The others learn the new one from the next ARP request.
    if ENGINE == "podman":
        run("ip", "neighbour", "flush", "all")
    return output


def start_engine() -> None:
    command = ["dockerd", "--host"] if ENGINE == "docker" else ["podman", "system", "service", "--time=0"]
    spawn("engine", *command, SOCKET)
    ping = ["curl", "--fail", "--unix-socket", SOCKET.removeprefix("unix://"), "http://engine/_ping"]
    within(60, "the engine is up", lambda: run(*ping, code=None) == "OK")


def import_image() -> None:
    for directory in ["bin", "tmp"]:
        os.makedirs(f"image/{directory}")
    shutil.copy("/bin/busybox", "image/bin")
    for program in ["sh", "httpd", "test", "touch", "rm", "sleep"]:
        os.symlink("busybox", f"image/bin/{program}")
    run("tar", "-C", "image", "-cf", "image.tar", ".")
    engine("import", "image.tar", IMAGE)


def start_sync(*flags: str) -> None:
    spawn("sync", *sync_command("-log-level=debug", *flags))


def start(name: str, *options: str, delay: float = 0, **settings: str) -> None:
    """Starts a web server that responds with its name, and only notes SIGTERM. Each setting becomes a label."""
    labels = [f"--label=SERVICE_{key}={value}" for key, value in ({"NAME": "web"} | settings).items() if value]
    script = f"echo {name} >/tmp/index.html; echo admin >/bin/index.html; sleep {delay}; httpd -p 9090 -h /bin; httpd -h /tmp; "
    script += "trap 'echo yes >/tmp/stopping' TERM; while :; do sleep 3600 & wait; done"
    common = ["--detach", "--pull=never", f"--cgroup-parent={os.environ['TEST_CGROUP']}", f"--name={name}"]
    engine("run", *common, *(options or ["-p80"]), *labels, IMAGE, "/bin/sh", "-c", script)


def remove(*names: str) -> None:
    engine("rm", "--force", *(["--time=0"] if ENGINE == "podman" else []), *names)


def inspect(name: str) -> Json:
    return json.loads(engine("inspect", name))[0]


def await_health(name: str, status: str) -> None:
    def has_status() -> object:
        # Podman needs systemd to run health checks on its own.
        if ENGINE == "podman":
            run("podman", "healthcheck", "run", name, code=None)
        return inspect(name)["State"]["Health"]["Status"] == status

    within(30, f"(the engine reports {status})", has_status)


def resolve(service: str = "web") -> list[str]:
    records = [record.split() for record in agent.dig("+tcp", f"{service}.service.consul", "SRV")]
    return [f"{agent.dig('+tcp', target, 'A')[0]}:{port}" for _, _, port, target in records]


def reached(service: str = "web") -> list[str]:
    """The containers that respond at the service's SRV records."""
    return sorted(fetch(f"http://{address}/", 1) for address in resolve(service))


def instances() -> Json:
    return catalog(agent)[0]


def log() -> str:
    return Path("sync.log").read_text()


@contextlib.contextmanager
def unchanged(what: str, seconds: float = 6) -> Iterator[None]:
    """Nothing is written to the catalog during the block, or in the comparison that follows it."""
    time.sleep(2)
    before = catalog(agent)
    yield
    time.sleep(seconds)
    assert catalog(agent) == before, (what, before, catalog(agent))
    print(f"ok, no write: {what}")


def healthy_containers_resolve() -> None:
    def resolves(name: str, *options: str) -> None:
        start(name, "-p80", *options, delay=0.5)
        within(2, f"{name}: one reachable record", lambda: reached() == [name])
        engine("restart", "-t0", name)
        within(2, "also after a restart", lambda: reached() == [name])
        remove(name)
        within(1, "a removed container leaves DNS", lambda: not resolve())

    start_sync()
    engine("network", "create", "front")
    resolves("plain")
    resolves("custom", "--network=front")
    start("deaf", "-p81")
    within(5, "a published port without a listener fails", lambda: "refused" in str(agent.get("health/checks/web")) and not resolve())


def health_counts() -> None:
    start_sync()
    start("slow", "-p80", "--health-cmd=test -e /tmp/never", "--health-interval=1h")
    within(5, "a starting container is not in DNS", lambda: "is starting" in str(agent.get("health/checks/web")) and not resolve())

    def becomes_healthy() -> None:
        await_health("one", "healthy")
        within(2, "a healthy one is", lambda: reached() == ["one"])

    start("one", "-p80", *HEALTHCHECK)
    becomes_healthy()
    with unchanged("SIGHUP", 2):
        engine("kill", "--signal=HUP", "one")
    engine("exec", "one", "touch", "/tmp/bad")
    await_health("one", "unhealthy")
    within(1, "an unhealthy one leaves", lambda: not resolve())
    engine("exec", "one", "rm", "/tmp/bad")
    becomes_healthy()
    engine("pause", "one")
    within(1, "a paused one leaves", lambda: not resolve())
    engine("unpause", "one")
    becomes_healthy()
    [address] = resolve()
    # Otherwise, the second inspection after the last event would find the stop.
    time.sleep(1)
    stopping = spawn("stop", ENGINE, "stop", "-t22" if ENGINE == "docker" else "-t10", "one")
    within(10, "(the program has its signal)", lambda: fetch(f"http://{address}/stopping", 1))
    within(1 if ENGINE == "docker" else 6, "a stopping one leaves", lambda: not resolve())
    time.sleep(16 if ENGINE == "docker" else 0)
    assert not resolve(), "it stays out beyond the default timeout"
    assert fetch(f"http://{address}/", 1) == "one", "it still serves"
    stopping.wait(60)
    within(2, "a stopped one is deregistered", lambda: "host1:one:80" not in instances())


def missed_changes_are_found() -> None:
    start_sync()
    agent.put("agent/service/register", {"ID": "host1:other:80", "Name": "web-other", "Port": 1})
    for name in ["gone", "replaced", "stays"]:
        start(name)
    within(2, "three containers", lambda: reached() == ["gone", "replaced", "stays"])
    before = instances()
    kill("sync")
    remove("gone", "replaced")
    start("new")
    start("replaced")
    start_sync()
    ids = {f"host1:{name}:80" for name in ["new", "other", "replaced", "stays"]}
    within(5, "the catalog is exact", lambda: reached() == ["new", "replaced", "stays"] and set(instances()) == ids)
    assert all(instances()[id] == before[id] for id in ["host1:other:80", "host1:stays:80"])
    agent.put("agent/service/deregister/host1:other:80")


def restarts_change_nothing() -> None:
    start_sync()
    # A published port can be closed while Docker restarts, so the agent's checks must not run then.
    start("one", CHECK_INTERVAL="1h")
    # Docker counts a health check during its own shutdown as failed.
    start("two", "-p80", *HEALTHCHECK, "--health-retries=10", CHECK_INTERVAL="1h")
    await_health("two", "healthy")
    within(2, "two containers", lambda: reached() == ["one", "two"])
    with unchanged("a restart of the sync"):
        assert stop("sync") == 0
        start_sync()
    with unchanged("a restart of the engine's API"):
        stop("engine")
        within(10, "the sync reports the outage", lambda: "cannot list containers" in log())
        start_engine()
    kill(agent.name)
    for file in Path(agent.name).glob("local.*"):
        file.unlink()
    agent.start()
    agent.await_catalog()
    within(10, "a wiped agent is refilled", lambda: len(agent.get("agent/services")) == 2 and reached() == ["one", "two"])


def idle_containers_and_maintenance() -> None:
    start_sync()
    for number in range(20):
        start(f"c{number}")
    within(5, "twenty containers", lambda: len(resolve()) == 20)
    agent.put("agent/service/maintenance/host1:c0:80?enable=true")
    with unchanged("twenty idle containers, and a resync during maintenance", 12):
        stop("sync")
        start_sync()
    engine("stop", "-t0", "c0")
    within(2, "a stopped container in maintenance stays", lambda: "is stopped" in str(agent.get("agent/checks")))
    engine("start", "c0")
    within(5, "only its maintenance fails", lambda: [check["Type"] for check in agent.get("health/state/critical")] == ["maintenance"])
    remove("c0")
    start("c0")
    container = inspect("c0")["Id"]
    within(5, "a replacement takes the ID", lambda: instances()["host1:c0:80"]["Meta"]["docker-container"] == container)
    within(5, "and the maintenance", lambda: [check["Type"] for check in agent.get("health/state/critical")] == ["maintenance"])
    with unchanged("a renamed container, and a sync with another host name"):
        engine("rename", "c0", "renamed")
        stop("sync")
        spawn("sync", "unshare", "--uts", "sh", "-c", 'hostname other && exec "$@"', "-", *sync_command())
    agent.put("agent/service/maintenance/host1:c0:80?enable=false")


def a_crash_resets_the_health() -> None:
    start_sync()
    start("one", "-p8081:80", "--restart=always", CHECK_TTL="1h")
    for _ in range(3):
        within(10, "it waits for its report", lambda: [check["CheckID"] for check in agent.get("health/state/critical")] == ["service:host1:one:80"])
        agent.put("agent/check/pass/service:host1:one:80")
        within(5, "and then passes", lambda: reached() == ["one"])
        os.kill(inspect("one")["State"]["Pid"], signal.SIGKILL)
        within(5, "a crashed container leaves DNS", lambda: not resolve())


def keys_work() -> None:
    start_sync("-tags=all")
    variables = ["-eSERVICE_NAME=web-env", "-eSERVICE_TAGS=lost", "-eSERVICE_PASSWORD=hunter2"]
    start("env", "-p80", *variables, NAME="", ID="mine", TAGS=r"a\,b,c", ZONE="east")
    within(2, "a name from the environment", lambda: reached("web-env") == ["env"])
    start("duplicate", ID="mine")
    start("denied", NAME="db")
    start("wrong", CHECK_INTERVAL="often")
    start("loopback", "-p127.0.0.1::80")
    start("ignored", IGNORE="1")
    start("script", CHECK_SCRIPT="touch ran", CHECK_TCP="1")
    start("ports", "-p80", "-p81", "-p53/udp", "-lSERVICE_81_IGNORE=1", "-lSERVICE_53_NAME=web-dns")
    start("host", "--network=host", "-lSERVICE_80_NAME=web-host", NAME="")
    start("http", CHECK_HTTP="/index.html", CHECK_HTTP_METHOD="HEAD", CHECK_INTERVAL="3s", CHECK_TIMEOUT="2s")
    start("ttl", CHECK_TTL="1h", CHECK_INITIAL_STATUS="passing", CHECK_DEREGISTER_AFTER="1h")
    within(2, "HTTP, TCP and TTL checks pass", lambda: reached() == ["http", "script", "ttl"])
    assert reached("web-80") == ["ports"] and reached("web-host") == ["host"] and resolve("udp.web-dns")
    ids = {f"host1:{name}:80" for name in ["script", "ports", "host", "http", "ttl"]}
    assert set(instances()) == ids | {"mine", "host1:ports:53:udp"}, instances()
    assert instances()["mine"]["Tags"] == ["a,b", "c", "all"] and instances()["mine"]["Meta"]["zone"] == "east"
    check = agent.get("agent/checks")["service:host1:http:80"]
    assert f"HEAD http://{NODE}:" in check["Output"] and [check["Interval"], check["Timeout"]] == ["3s", "2s"], check
    agent.put("agent/check/fail/service:host1:ttl:80")
    time.sleep(6)
    assert reached() == ["http", "script"], "a program's own report stays"
    for name in ["duplicate", "denied", "wrong", "loopback", "script"]:
        [line] = [line for line in log().splitlines() if f"container {name}:" in line]
        print("ok, reported once:", line.split(": ", 1)[1])
    dry_run = run(*sync_command("-dry-run"))
    print(dry_run)
    assert "container ignored: skipped: it has SERVICE_IGNORE" in dry_run and "container duplicate: " in dry_run
    assert "hunter2" not in dry_run + log() + str(catalog(agent)) + Path("host1.log").read_text()
    assert not os.path.exists("ran")


def flags_work() -> None:
    start("unnamed", NAME="")
    start("inner", "--network=front", "--expose=80")
    engine("network", "create", "back")
    run("ip", "address", "add", "10.99.0.2/24", "dev", "node")
    start_sync("-all", "-ip=10.99.0.2")
    within(5, "-all and -ip", lambda: reached("web-image") == ["unnamed"] and resolve("web-image")[0].startswith("10.99.0.2:"))
    stop("sync")
    start_sync("-internal", "-critical-when-stopped")
    within(5, "-internal", lambda: reached() == ["inner"] and list(instances()) == ["host1:inner:80"])
    with unchanged("a second network"):
        engine("network", "connect", "back", "inner")
    stop("sync")
    within(35, "-critical-when-stopped", lambda: not resolve())
    start_sync("-internal")
    within(5, "the next sync ends that", lambda: reached() == ["inner"])


def registrator_is_replaced() -> None:
    start("one", "-p8081:80", "-eSERVICE_PASSWORD=hunter2")
    start("two", "-p8082:80", CHECK_HTTP="/")
    if ENGINE == "docker" and shutil.which("registrator"):
        token = f"CONSUL_HTTP_TOKEN={Path('token').read_text()}"
        spawn("registrator", "env", token, "registrator", "consul://127.0.0.1:8500")
        within(10, "a real registrator has registered both", lambda: len(instances()) == 2)
        stop("registrator")
    else:
        service = {"Name": "web", "Address": NODE}
        check = {"HTTP": f"http://{NODE}:8082/", "Interval": "10s"}
        agent.put("agent/service/register", service | {"ID": "host1:one:80", "Port": 8081, "Meta": {"password": "hunter2"}})
        agent.put("agent/service/register", service | {"ID": "host1:two:80", "Port": 8082, "Check": check})
    within(15, "registrator's instances resolve", lambda: reached() == ["one", "two"])
    before = instances()
    assert "hunter2" in str(before)
    start_sync()
    end = time.monotonic() + 3
    while time.monotonic() < end:
        assert len(agent.get("health/service/web?passing")) == 2
    for id, instance in instances().items():
        assert instance["Meta"]["external-source"] == "docker" and instance["CreateIndex"] == before[id]["CreateIndex"]
    assert "hunter2" not in str(instances())
    print("ok: both are adopted, and stay in service")


def traefik_routes() -> None:
    start_sync("-tag-labels=traefik.")
    token = agent.policy_token("traefik", 'service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }')
    provider = ["endpoint.address=127.0.0.1:8500", f"endpoint.token={token}", "exposedByDefault=false", "refreshInterval=1s"]
    flags = ["--global.checkNewVersion=false", "--entryPoints.web.address=:8000", "--entryPoints.tls.address=:8443"]
    flags += ["--entryPoints.tls.http.tls=true", *(f"--providers.consulCatalog.{flag}" for flag in provider)]
    spawn("traefik", "traefik", *flags)
    router = ["-ltraefik.enable=true", f"-ltraefik.http.routers.shop.rule=Host(`shop.test`) || Host(`{NODE}`)"]
    names = ["-lSERVICE_80_NAME=web", "-lSERVICE_9090_NAME=web-admin"]
    for name in ["one", "two"]:
        start(name, "-p80", "-p9090", *router, *names)
    within(5, "the admin ports are registered", lambda: reached("web-admin") == ["admin", "admin"])

    def routed() -> set[str]:
        return {fetch("http://127.0.0.1:8000/", 1, Host="shop.test") for _ in range(4)}

    within(30, "Traefik routes to both containers", lambda: routed() == {"one", "two"})
    remove("one")
    within(10, "and then to the remaining one", lambda: routed() == {"two"})
    remove("two")
    for name in ["three", "four"]:
        start(name, "-p80", "-p9090", *router, "-ltraefik.http.services.shop.loadbalancer.server.port=80", *names)
    within(10, "server.port may be the port inside the container", lambda: routed() == {"three", "four"})

    # BusyBox has no TLS, so this container declares Traefik's ports. The gRPC check finds no health service there.
    labels = ["-lSERVICE_8443_NAME=web-tls", "-lSERVICE_8443_CHECK_HTTPS=/", "-lSERVICE_8000_NAME=web-grpc", "-lSERVICE_8000_CHECK_GRPC=1"]
    start("tls", "--network=host", *labels, NAME="", CHECK_HTTPS_METHOD="HEAD", CHECK_TLS_SKIP_VERIFY="1")
    within(5, "an HTTPS check passes", lambda: resolve("web-tls") and "HEAD https://" in str(agent.get("health/checks/web-tls")))
    within(5, "a gRPC check runs", lambda: any(check["Type"] == "grpc" and check["Output"] for check in agent.get("health/checks/web-grpc")))
    kill("traefik")


agent = start_cluster()
start_engine()
import_image()
for case in [
    healthy_containers_resolve,
    health_counts,
    missed_changes_are_found,
    restarts_change_nothing,
    idle_containers_and_maintenance,
    a_crash_resets_the_health,
    keys_work,
    flags_work,
    registrator_is_replaced,
    traefik_routes,
]:
    print("--", case.__name__.replace("_", " "))
    try:
        case()
    except AssertionError:
        print(engine("ps"), resolve(), *(f"{check['CheckID']}: {check['Output']}" for check in catalog(agent)[1]), sep="\n")
        raise
    remove(*engine("ps", "--all", "--quiet").split())
    within(6, "nothing is left", lambda: not instances())
    stop("sync")
    os.rename("sync.log", f"{case.__name__}.log")
