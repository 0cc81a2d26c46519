"""The test behind `.ci/health/run`. Each agent has its own address and its own group, by which the firewall tells its packets."""

import contextlib
import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

import harness
from cluster import Agent, start_client, start_servers
from harness import Server, fetch, kill, processes, run, spawn, stop, within

SERVERS, MONITORS, WORKERS = [11, 12, 13], [14, 15, 16], [21, 22, 23, 24, 25, 26]
CLIENT, EXTERNAL, OUTSIDE = WORKERS[0], 90, 200
FLAGS = ["-grpc-port=8502", '-hcl=check_flap_half_life="10s"']
POSTGRES = max(Path("/usr/lib/postgresql").glob("*/bin"))
agents: dict[int, Agent] = {}
instances: dict[int, Server] = {}
# By address: the status for checks, and the status for real requests, where None is a hang.
statuses: dict[str, int] = {}
faults: dict[str, int | None] = {}
requested: set[str] = set()


def ip(host: int) -> str:
    return f"127.0.0.{host}"


def throughout(seconds: float, what: str, holds: harness.Condition) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        assert holds(), (what, counts())
        time.sleep(0.2)
    print(f"ok for {seconds} s: {what}")


@contextlib.contextmanager
def dropped(*rules: str) -> Iterator[None]:
    chain = "".join(f"{rule} drop;" for rule in rules)
    run("nft", f"table inet faults {{ chain out {{ type filter hook output priority 0; {chain} }}; }}")
    yield
    run("nft", "delete table inet faults")


class Handler(harness.QuietHandler):
    def do_GET(self) -> None:
        address = self.connection.getsockname()[0]
        requested.add(address)
        if self.path.startswith("/work"):
            return self.work(address)
        self.send_response(302 if self.path == "/away" else statuses.get(address, 200))
        self.send_header("Location", f"http://{ip(OUTSIDE)}:80/")
        self.end_headers()

    def work(self, address: str) -> None:
        """A real request, which can fail although the check passes."""
        fault = 500 if self.path == "/work/bad" else faults.get(address, 200)
        if fault is None:
            return time.sleep(5)
        self.send_response(fault)
        self.send_header("Content-Length", "0")
        with contextlib.suppress(ConnectionError):
            self.end_headers()


def serve(host: int) -> None:
    instances[host] = Server(Handler, ip(host), 80)


def respond(status: int) -> None:
    statuses.update({ip(host): status for host in WORKERS})


def resolve(name: str = "web", host: int = CLIENT) -> set[str]:
    return set(agents[host].dig("+tcp", f"{name}.service.consul"))


def counts() -> set[int]:
    """The instances of `web` for each kind of client. consul-template filters by `Checks` again."""
    rows = client.get("health/service/web?passing&stale")
    found = [len(resolve()), sum(all(check["Status"] == "passing" for check in row["Checks"]) for row in rows)]
    if shutil.which("envoy"):
        clusters = fetch("http://127.0.0.1:19000/clusters")
        found.append(len(re.findall(r"^web\..*health_flags::healthy", clusters, re.MULTILINE)))
    return set(found)


def configure(meta: dict[str, str]) -> None:
    client.put("config", {"Kind": "service-defaults", "Name": "web", "Meta": meta})


def external(name: str, definition: dict[str, str], **meta: str) -> None:
    check = {"Name": name, "ServiceID": name, "Definition": {"Interval": "2s"} | definition}
    node = {"Node": name, "Address": ip(EXTERNAL), "NodeMeta": {"external-node": "true"} | meta}
    client.put("catalog/register", node | {"Service": {"Service": name}, "Check": check})


def is_critical(name: str, reason: str) -> bool:
    return not resolve(name) and all(reason in check["Output"] for check in client.get(f"health/checks/{name}"))


def start_agents() -> None:
    agents.update(zip(SERVERS, start_servers([ip(host) for host in SERVERS], *FLAGS)))
    token = agents[SERVERS[0]].policy_token("m", 'service_prefix "" { policy = "write" } node_prefix "" { policy = "write" }')
    monitor = {"monitor": {"allow": ["127.0.0.0/25"]}, "acl": {"tokens": {"monitor": token}}}
    for host in MONITORS + WORKERS:
        agents[host] = start_client(f"n{host}", ip(host), *FLAGS, config=monitor if host in MONITORS else None)
    within(60, "client agents", lambda: len(agents[CLIENT].get("catalog/nodes")) == 12)


def register_services() -> None:
    for host in WORKERS:
        serve(host)
        Server(Handler, ip(host), 81)
        check = {"HTTP": f"http://{ip(host)}", "Interval": "1s", "DeregisterCriticalServiceAfter": "1m"}
        proxy = {"SidecarService": {"Port": 81, "Checks": [{"AliasService": "web"}]}}
        agents[host].put("agent/service/register", {"Name": "web", "Port": 80, "Check": check, "Connect": proxy}, client.service_token("web"))
    if shutil.which("envoy"):
        sidecar = {"Proxy": {"Upstreams": [{"DestinationName": "web", "LocalBindPort": 9000}]}}
        token = client.service_token("app")
        client.put("agent/service/register", {"Name": "app", "Port": 1, "Connect": {"SidecarService": sidecar}}, token)
        flags = [f"-http-addr={ip(CLIENT)}:8500", f"-grpc-addr={ip(CLIENT)}:8502", f"-token={token}"]
        spawn("envoy", "lictor", "connect", "envoy", "-sidecar-for=app", "-admin-bind=127.0.0.1:19000", *flags)
    else:
        print("NOT RUN: Envoy")
    configure({"lictor-min-available": "50%"})
    within(60, "six instances", lambda: counts() == {6})


def minimum() -> None:
    def holds() -> bool:
        return min(counts()) >= 3

    def holds_while_flapping() -> bool:
        respond((200, 500)[int(time.time()) % 2])
        return holds()

    respond(503)
    throughout(40, "a shared dependency fails", holds)
    for host in WORKERS[1:]:
        stop(agents[host].name)
        agents[host].start()
    within(15, "agents restart", lambda: len(client.get("health/service/web")) == 6 and counts() == {3})
    leader = int(client.get("status/leader").split(":")[0].split(".")[-1])
    kill(agents[leader].name)
    throughout(30, "an election", lambda: counts() == {3})
    kill(*(agents[host].name for host in SERVERS if host != leader))
    throughout(30, "no servers", lambda: len(resolve()) == 3)
    for host in SERVERS:
        agents[host].start()
    respond(200)
    within(60, "nothing was deregistered", lambda: counts() == {6})
    sides = WORKERS[1:], [*SERVERS, *MONITORS, CLIENT]
    rules = [f"meta skgid {{ {str(one)[1:-1]} }} ip daddr {{ {','.join(map(ip, other))} }} th dport 8301" for one, other in (sides, sides[::-1])]
    with dropped(*rules):
        throughout(45, "five agents lose gossip", holds)
        assert counts() == {3} and len(resolve(host=WORKERS[1])) == 3
    within(90, "they return", lambda: counts() == {6})
    throughout(20, "all checks flap", holds_while_flapping)
    respond(200)
    within(23, "damping ends", lambda: counts() == {6})
    for host in WORKERS[1:]:
        instances[host].shutdown()
        instances[host].server_close()
    within(5, "killed instances are not retained", lambda: counts() == {1})
    for host in WORKERS[1:]:
        serve(host)
    within(30, "they return", lambda: counts() == {6})
    with dropped(f"ip daddr {ip(WORKERS[1])}-{ip(WORKERS[-1])}", f"meta skgid {WORKERS[1]}-{WORKERS[-1]}"):
        within(30, "vanished machines are not retained", lambda: counts() == {1})
    within(90, "they return", lambda: counts() == {6})


@contextlib.contextmanager
def calling(hosts: list[int], service: str, paths: Sequence[str] = ("/work",)) -> Iterator[None]:
    """A sidecar with the token of this service on each of these machines, and a client that gives up after a second."""

    def call(port: int) -> None:
        while not is_over.wait(0.05):
            with contextlib.suppress(*harness.REQUEST_ERRORS):
                fetch(f"http://127.0.0.1:{port}{random.choice(paths)}", timeout=1)

    is_over, sidecars = threading.Event(), []
    for host in hosts:
        flags = [f"-http-addr={ip(host)}:8500", f"-token={client.service_token(service)}", f"-http-upstream=web:{9100 + host}"]
        sidecars.append(spawn(f"sidecar{host}", "lictor", "sidecar", *flags, group=100 + host))
        harness.start_thread(partial(call, 9100 + host))
    time.sleep(3)
    yield
    is_over.set()
    for sidecar in sidecars:
        assert sidecar.poll() is None
        sidecar.kill()


def callers() -> None:
    def shown(*command: str) -> str:
        flags = [f"-http-addr={ip(CLIENT)}:8500", f"-token={client.token}"]
        return run("lictor", *command[:1], *flags, *command[1:], code=None)

    def nothing_is_removed(what: str) -> None:
        # A report needs six hangs at one instance, and the client waits a second for each.
        within(45, f"{what}: reported", lambda: client.get("health/reports"))
        throughout(15, f"{what}: nothing is removed", lambda: len(resolve()) == 6)

    def settle() -> None:
        faults.clear()
        within(40, "the reports expire", lambda: not client.get("health/reports") and len(resolve()) == 6)

    erring, hanging, firewalled = WORKERS[3:]
    configure({})
    with calling(WORKERS[:3], "api"):
        faults[ip(erring)] = 500
        nothing_is_removed("without lictor-reporters")
        for command in (["health"], ["health", "web"], ["troubles"], ["doctor"], ["doctor", "web"]):
            assert f"web on n{erring} fails for 3 of 3 reporting nodes: status 500" in " ".join(shown(*command).split()), shown(*command)
    configure({"lictor-reporters": "api", "lictor-probe": "true"})
    with calling(WORKERS[:3], "other"):
        nothing_is_removed("unlisted tokens")
    settle()
    with calling(WORKERS[:2], "api", ["/work", "/work/bad", "/work/bad"]):
        nothing_is_removed("callers with bad requests")
    settle()
    with calling(WORKERS[:3], "api"):
        with dropped(f"meta skgid {100 + WORKERS[0]} ip daddr {ip(WORKERS[2])}-{ip(WORKERS[-1])} tcp dport 80"):
            nothing_is_removed("a caller with a broken network")
        faults.update({ip(host): 500 for host in WORKERS})
        nothing_is_removed("all instances fail")
    settle()
    session = agents[erring].put("session/create", {})["ID"]
    with calling(WORKERS[:3], "api"):
        faults.update({ip(erring): 500, ip(hanging): None})
        with dropped(f"meta skgid != {firewalled} ip daddr {ip(firewalled)} tcp dport 80-81"):
            within(30, "instances that give 500, hang or are firewalled leave DNS", lambda: resolve() == {ip(host) for host in WORKERS[:3]})
            assert "no response in time" in shown("health", "web") and client.get(f"session/info/{session}")
        faults.clear()
        within(70, "they return when repaired", lambda: len(resolve()) == 6)
        throughout(20, "they stay", lambda: len(resolve()) == 6)
    assert not client.get("health/reports") and "_callers" not in str(client.get("health/state/any"))


def reachability() -> None:
    configure({"lictor-probe": "true"})
    for host in MONITORS:
        processes[agents[host].name].send_signal(signal.SIGHUP)
    with dropped(f"meta skgid != {WORKERS[1]} ip daddr {ip(WORKERS[1])} tcp dport 80-81"):
        within(30, "a firewalled instance leaves", lambda: counts() == {5})
    within(30, "it returns", lambda: counts() == {6})


def databases() -> None:
    os.mkdir("pg")
    shutil.chown("pg", "postgres")
    run(POSTGRES / "initdb", "--no-sync", "pg", user="postgres")
    postgres = spawn("postgres", POSTGRES / "postgres", "-D", "pg", "-h", ip(EXTERNAL), "-k", "", user="postgres")
    redis = spawn("redis", "redis-server", "--bind", ip(EXTERNAL), "--replica-serve-stale-data", "no")
    for name in "postgres", "redis":
        external(name, {"TCP": f"{name}://{ip(EXTERNAL)}", "Timeout": "1s"}, **{"external-probe": "true"})
        client.put("agent/service/register", {"Name": name, "Check": {"TCP": f"{name}://{ip(EXTERNAL)}", "Interval": "2s", "Timeout": "1s"}})

    def all_pass() -> bool:
        return len(resolve("postgres")) == len(resolve("redis")) == 2 and counts() == {6}

    within(15, "databases pass", all_pass)
    within(15, "pings pass", lambda: sum(one["Output"] == "Node alive or reachable" for one in client.get("health/state/passing")) == 2)
    session = spawn("psql", POSTGRES / "psql", "-h", ip(EXTERNAL), "-U", "postgres", stdin=subprocess.PIPE)
    before = client.get("health/node/redis")
    with dropped(f"meta skgid {MONITORS[0]} th dport != 8300-8301 th sport != 8301"):
        throughout(20, "one isolated monitor changes nothing", lambda: all_pass() and client.get("health/node/redis") == before)
        assert "critical" in str(client.get("health/votes?service=redis"))
    within(30, "all votes pass", lambda: all(vote["Status"] == "passing" for one in client.get("health/votes") for vote in one["Votes"]))
    with dropped("ip protocol icmp"):
        within(25, "pings fail", lambda: "Node not live" in str(client.get("health/node/redis")))
    within(25, "they pass again", all_pass)
    kill(agents[MONITORS[1]].name)
    postgres.terminate()
    within(4, "PostgreSQL rejects sessions, with one monitor dead", lambda: is_critical("postgres", "57P03"))
    session.kill()
    within(15, "PostgreSQL is gone", lambda: is_critical("postgres", "connection refused"))
    agents[MONITORS[1]].start()
    redis.send_signal(signal.SIGSTOP)
    within(6, "Redis is stopped", lambda: is_critical("redis", "timed out"))
    redis.send_signal(signal.SIGCONT)
    within(30, "Redis continues", lambda: len(resolve("redis")) == 2)
    run("redis-cli", "-h", ip(EXTERNAL), "replicaof", ip(EXTERNAL), "1")
    within(4, "Redis has no master", lambda: not resolve("redis") and "MASTERDOWN" in str(client.get("health/node/redis")))


def protocols() -> None:
    """Roles, passwords, PgBouncer, Redis Cluster and MariaDB, as checks of an agent."""
    host = ip(EXTERNAL + 2)

    def finds(url: str, reason: str | None = None) -> None:
        client.put("agent/check/register", {"Name": "db", "TCP": url.replace("HOST", host), "Interval": "1s", "Timeout": "1s"})

        def holds() -> bool:
            check = client.get("agent/checks")["db"]
            assert "tuna" not in check["Output"]
            return (check["Status"] == "passing") == (reason is None) and (reason or "Success") in check["Output"]

        within(20, f"{url}: {reason or 'passes'}", holds)
        client.put("agent/check/deregister/db")

    for name, owner in ("primary", "postgres"), ("replica", "postgres"), ("maria", "mysql"):
        os.mkdir(name, 0o700)
        shutil.chown(name, owner)
    run(POSTGRES / "initdb", "--no-sync", "primary", user="postgres")
    with open("primary/pg_hba.conf", "a") as rules:
        rules.write("host all,replication all all trust\n")
    primary = spawn("primary", POSTGRES / "postgres", "-D", "primary", "-h", host, "-k", "", user="postgres")
    finds("postgres://HOST?role=primary")
    run(POSTGRES / "pg_basebackup", "-h", host, "-D", "replica", "-R", "-N", "-c", "fast", user="postgres")
    spawn("replica", POSTGRES / "postgres", "-D", "replica", "-h", host, "-p", "5433", "-k", "", user="postgres")
    finds("postgres://HOST:5433?role=replica")
    finds("postgres://HOST:5433?role=primary", "is a replica")
    Path("users").write_text('"postgres" ""\n')
    settings = f"listen_addr={host}\nunix_socket_dir=\nauth_type=trust\nauth_file=users\nadmin_users=postgres"
    Path("pooler.ini").write_text(f"[databases]\npostgres=host={host}\n[pgbouncer]\n{settings}\n")
    spawn("pooler", "pgbouncer", "pooler.ini", user="postgres")
    for url in "HOST:6432?role=primary", "nobody@HOST:6432", "HOST:6432/none", "HOST:6432/pgbouncer":
        finds(f"postgres://{url}")
    with open("primary/pg_hba.conf", "r+") as rules:
        trusted = rules.read()
        rules.seek(0)
        rules.write(f"host all app all scram-sha-256\n{trusted}")
    run(POSTGRES / "psql", "-h", host, "-U", "postgres", "-c", "CREATE USER app PASSWORD 'x'; SELECT pg_reload_conf()")
    finds("postgres://app@HOST?role=primary", "asks for a password")
    assert "authentication failed" not in Path("primary.log").read_text()
    assert not re.search("reset by peer|unexpected EOF", Path("primary.log").read_text())
    primary.send_signal(signal.SIGINT)
    primary.wait()
    finds("postgres://HOST:6432", "TCP check")
    run(POSTGRES / "pg_ctl", "-D", "replica", "promote", user="postgres")
    finds("postgres://HOST:5433?role=primary")

    spawn("locked", "redis-server", "--bind", host, "--requirepass", "tuna/fish")
    spawn("orphan", "redis-server", "--bind", host, "--port", "6380", "--replicaof", host, "1")
    spawn("shard", "redis-server", "--bind", host, "--port", "6381", "--cluster-enabled", "yes")
    finds("redis://HOST")
    finds("redis://HOST?role=primary", "asks for a password")
    finds("redis://:tuna%2Ffish@HOST?role=primary")
    finds("redis://default:tuna@HOST", "WRONGPASS")
    finds("redis://HOST:6380", "without a link")
    finds("redis://HOST:6381", "CLUSTERDOWN")
    for monitor in MONITORS:
        Path(f"n{monitor}.d/logins.json").write_text(json.dumps({"monitor": {"logins": [f"redis://:tuna%2Ffish@{host}"]}}))
        processes[agents[monitor].name].send_signal(signal.SIGHUP)
    service = "-node=cache", f"-address={host}", "-name=cache", f"-check=redis://{host}?role=primary"
    run("lictor", "services", "register", f"-http-addr={ip(CLIENT)}:8500", f"-token={client.token}", *service)
    within(45, "monitors log in", lambda: resolve("cache") == {host})
    assert "tuna" not in str([client.get("health/node/cache"), agents[MONITORS[0]].get("agent/self")])

    options = "--no-defaults", f"--datadir={os.path.abspath('maria')}", "--user=mysql"
    run("mariadb-install-db", *options)
    socket = f"--socket={os.path.abspath('maria/socket')}"
    spawn("maria", "mariadbd", *options, socket, f"--bind-address={host}", "--max-connect-errors=1", "--performance-schema")

    def sql(statement: str) -> str:
        return run("mariadb", "--no-defaults", socket, "-NBe", statement)

    finds("mysql://HOST")
    sql("CREATE USER lictor; CREATE USER locked IDENTIFIED BY 'x'")
    sql("INSTALL SONAME 'auth_ed25519'; CREATE USER signer IDENTIFIED VIA ed25519 USING PASSWORD('x'); FLUSH HOSTS")
    # The host cache leaves out 127.0.0.1, which is the source of connections to other loopback addresses.
    run("ip", "route", "replace", "table", "local", "local", host, "dev", "lo", "src", host)
    for user in "lictor", "locked", "signer", "nobody":
        finds(f"mysql://{user}@HOST")
    assert sql("SELECT SUM(sum_connect_errors) FROM performance_schema.host_cache") == "0"


def mysql() -> None:
    """MySQL with account locking and connection control, checked by an agent and by monitors."""
    programs, host, folder = Path(os.environ["LICTOR_TOOLS"], "mysql/bin"), ip(EXTERNAL + 3), Path("mysql").absolute()
    options = "--no-defaults", f"--datadir={folder}", "--user=root"
    run(programs / "mysqld", *options, "--initialize-insecure")

    def sql(statement: str, *login: str) -> str:
        return run(programs / "mysql", "--no-defaults", f"--socket={folder}/socket", "-uroot", *login, "-NBe", statement)

    def start_server() -> subprocess.Popen[bytes]:
        return spawn("mysql", programs / "mysqld", *options, f"--socket={folder}/socket", f"--bind-address={host}", "--mysqlx=OFF")

    def all_are(status: str, output: str = "") -> bool:
        """Asks the agent and the monitors, since the catalog gets a new output only later."""
        checks = [check for check in client.get("agent/checks").values() if check["ServiceName"] == "mysql"]
        checks += [vote for target in client.get("health/votes?service=mysql") for vote in target["Votes"]]
        return len(checks) == 5 and all(check["Status"] == status and re.search(output, check["Output"]) for check in checks)

    def delayed_logins() -> int:
        return int(sql("SELECT COUNT(*) FROM performance_schema.processlist WHERE command = 'Connect' AND time > 0"))

    start_server()
    within(60, "MySQL starts", lambda: "ready for connections" in Path("mysql.log").read_text())
    sql("CREATE USER app IDENTIFIED BY 'x' FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME 1")
    sql("INSTALL COMPONENT 'file://component_connection_control'")
    url = f"mysql://app@{host}"
    external("mysql", {"TCP": url, "Timeout": "1s"})
    checks = [{"TCP": url, "Interval": "1s", "Timeout": "1s"}] * 2
    client.put("agent/service/register", {"Name": "mysql", "Checks": checks})

    within(30, "denied checks pass, and name their user", lambda: all_are("passing", "let the user lictor"))
    within(30, "MySQL delays logins", lambda: delayed_logins() > 0)
    throughout(40, "the agent and each monitor hold one login at most", lambda: all_are("passing") and delayed_logins() <= 4)
    assert sql("SELECT 1", "-uapp", "-px") == "1", "the account is not locked"

    with dropped(f"ip daddr {host}"):
        within(25, "a machine vanishes during a delay", lambda: all_are("critical"))
    within(90, "it returns", lambda: all_are("passing"))
    kill("mysql")
    within(10, "MySQL dies during a delay", lambda: all_are("critical"))
    server = start_server()
    within(60, "it restarts", lambda: all_are("passing"))
    server.send_signal(signal.SIGSTOP)
    within(40, "MySQL is stopped", lambda: all_are("critical"))
    server.send_signal(signal.SIGCONT)
    within(60, "it continues", lambda: all_are("passing"))

    sql("CREATE USER lictor")
    within(90, "a user that is created later is used", lambda: all_are("passing", "Success$"))
    sql("SET GLOBAL offline_mode = ON")
    within(15, "offline mode", lambda: all_are("critical", "offline mode") and not resolve("mysql"))
    throughout(15, "refused logins do not pile up", lambda: all_are("critical") and delayed_logins() <= 4)
    server.kill()


def allow() -> None:
    serve(EXTERNAL)
    serve(OUTSIDE)
    external("direct", {"HTTP": f"http://{ip(OUTSIDE)}"})
    external("redirected", {"HTTP": f"http://{ip(EXTERNAL)}/away"})
    within(20, "refusals are a trouble", lambda: "monitor.allow (and 1 more)" in str(client.get("health/troubles")))
    assert ip(OUTSIDE) not in requested


def scale() -> None:
    spawn("target", "lictor", "agent", "-dev", "-log-level=error", f"-bind={ip(91)}", f"-client={ip(91)}", "-hcl=limits { http_max_conns_per_client = 2000 }")
    for number in range(5000):
        external(f"many{number}", {"HTTP": f"http://{ip(91)}:8500/v1/status/leader?{number}", "Interval": "10s"})

    def all_pass() -> bool:
        return not any(check["Node"].startswith("many") for check in client.get("health/state/critical"))

    within(60, "5,000 targets pass", all_pass)
    throughout(45, "they keep passing", all_pass)
    assert sum(vote["Status"] == "passing" for one in client.get("health/votes") for vote in one["Votes"]) >= 15000
    peaks = [int(harness.memory_mib(agents[host].name, "VmHWM")) for host in MONITORS]
    print(f"peak memory of the monitors: {peaks} MiB")
    assert max(peaks) < 100


start_agents()
client = agents[CLIENT]
try:
    register_services()
    for step in minimum, reachability, callers, databases, protocols, mysql, allow, scale:
        if sys.argv[1:] in ([], [step.__name__]):
            step()
except AssertionError:
    print(client.get("health/troubles")[:5], client.get("health/votes")[:10], sep="\n")
    raise
