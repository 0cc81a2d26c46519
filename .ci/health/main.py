"""The test behind `.ci/health/run`. Each agent has its own address and its own group, by which the firewall tells its packets."""

import contextlib
import glob
import http.client
import http.server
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
import urllib.request
from pathlib import Path

SERVERS, MONITORS, WORKERS = [11, 12, 13], [14, 15, 16], [21, 22, 23, 24, 25, 26]
CLIENT, EXTERNAL, OUTSIDE = WORKERS[0], 90, 200
agents, instances, statuses, faults, requested = {}, {}, {}, {}, set()


def ip(host):
    return f"127.0.0.{host}"


def run(*command, **options):
    return subprocess.run(command, check=True, capture_output=True, text=True, **options).stdout


def spawn(name, *command, **options):
    with open(f"{name}.log", "a") as log:
        return subprocess.Popen(command, stdout=log, stderr=log, **options)


def api(path, body=None, host=CLIENT, token=None):
    data, method = (None, "GET") if body is None else (json.dumps(body).encode(), "PUT")
    request = urllib.request.Request(f"http://{ip(host)}:8500/v1/{path}", data, {"X-Consul-Token": token or ROOT}, method=method)
    return json.loads(urllib.request.urlopen(request, timeout=20).read() or "null")


def within(seconds, what, holds):
    start = time.monotonic()
    while time.monotonic() < start + seconds:
        with contextlib.suppress(OSError):
            if holds():
                return print(f"ok after {time.monotonic() - start:4.1f} s: {what}")
        time.sleep(0.1)
    raise AssertionError(what, api("health/troubles")[:5], api("health/votes")[:10])


def throughout(seconds, what, holds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        assert holds(), (what, counts())
        time.sleep(0.2)
    print(f"ok for {seconds} s: {what}")


@contextlib.contextmanager
def dropped(*rules):
    chain = "".join(f"{rule} drop;" for rule in rules)
    run("nft", f"table inet faults {{ chain out {{ type filter hook output priority 0; {chain} }}; }}")
    yield
    run("nft", "delete table inet faults")


def start(host):
    config = f"secure/server{host - 10}" if host in SERVERS else f"etc{host}"
    flags = [f"-config-dir={config}", f"-node=n{host}", f"-bind={ip(host)}", f"-client={ip(host)}", f"-data-dir=data{host}"]
    flags += ["-grpc-port=8502", '-hcl=check_flap_half_life="10s"']
    agents[host] = spawn(host, "lictor", "agent", *flags, group=host)


def kill(host):
    agents[host].kill()
    agents[host].wait()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        requested.add(self.server.server_address[0])
        if self.path.startswith("/work"):
            return self.work()
        self.send_response(302 if self.path == "/away" else statuses.get(self.server.server_address[0], 200))
        self.send_header("Location", f"http://{ip(OUTSIDE)}:80/")
        self.end_headers()

    def work(self):
        """A real request, which can fail although the check passes."""
        fault = 500 if self.path == "/work/bad" else faults.get(self.server.server_address[0], 200)
        if fault == "hang":
            return time.sleep(5)
        self.send_response(fault)
        self.send_header("Content-Length", "0")
        with contextlib.suppress(ConnectionError):
            self.end_headers()

    def log_message(self, *_):
        pass


def serve(host, port=80):
    server = instances[host, port] = http.server.ThreadingHTTPServer((ip(host), port), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def respond(status, hosts=WORKERS):
    statuses.update({ip(host): status for host in hosts})


def resolve(name="web", host=CLIENT):
    return set(run("dig", "+short", "+tcp", "-p8600", f"@{ip(host)}", f"{name}.service.consul").split())


def counts():
    """The instances of `web` for each kind of client. consul-template filters by `Checks` again."""
    rows = api("health/service/web?passing&stale")
    found = [len(resolve()), sum(all(check["Status"] == "passing" for check in row["Checks"]) for row in rows)]
    if shutil.which("envoy"):
        clusters = urllib.request.urlopen("http://127.0.0.1:19000/clusters").read().decode()
        found.append(len(re.findall(r"^web\..*health_flags::healthy", clusters, re.MULTILINE)))
    return set(found)


def configure(meta):
    api("config", {"Kind": "service-defaults", "Name": "web", "Meta": meta})


def token_of(service):
    return api("acl/token", {"ServiceIdentities": [{"ServiceName": service}]})["SecretID"]


def external(name, definition, **meta):
    check = {"Name": name, "ServiceID": name, "Definition": {"Interval": "2s"} | definition}
    node = {"Node": name, "Address": ip(EXTERNAL), "NodeMeta": {"external-node": "true"} | meta}
    api("catalog/register", node | {"Service": {"Service": name}, "Check": check})


def is_critical(name, reason):
    return not resolve(name) and all(reason in check["Output"] for check in api(f"health/checks/{name}"))


def set_up():
    for host in SERVERS:
        start(host)
    within(60, "servers", lambda: len(api("health/service/consul", host=SERVERS[0])) == 3)
    api("acl/policy", {"Name": "m", "Rules": 'service_prefix "" { policy = "write" } node_prefix "" { policy = "write" }'}, SERVERS[0])
    token = api("acl/token", {"Policies": [{"Name": "m"}]}, SERVERS[0])["SecretID"]
    for host in MONITORS + WORKERS:
        invitation = re.search(r"-invitation=\S+", run("lictor", "secure", "join-token", f"-node=n{host}"))[0]
        run("lictor", "secure", "join", invitation, f"-folder=etc{host}")
        if host in MONITORS:
            Path(f"etc{host}/monitor.json").write_text(json.dumps({"monitor": {"allow": ["127.0.0.0/25"]}, "acl": {"tokens": {"monitor": token}}}))
        start(host)
    within(60, "client agents", lambda: len(api("catalog/nodes")) == 12)
    for host in WORKERS:
        serve(host)
        serve(host, 81)
        check = {"HTTP": f"http://{ip(host)}", "Interval": "1s", "DeregisterCriticalServiceAfter": "1m"}
        proxy = {"SidecarService": {"Port": 81, "Checks": [{"AliasService": "web"}]}}
        api("agent/service/register", {"Name": "web", "Port": 80, "Check": check, "Connect": proxy}, host, token_of("web"))
    if shutil.which("envoy"):
        proxy, token = {"Proxy": {"Upstreams": [{"DestinationName": "web", "LocalBindPort": 9000}]}}, token_of("app")
        api("agent/service/register", {"Name": "app", "Port": 1, "Connect": {"SidecarService": proxy}}, token=token)
        flags = [f"-http-addr={ip(CLIENT)}:8500", f"-grpc-addr={ip(CLIENT)}:8502", f"-token={token}"]
        spawn("envoy", "lictor", "connect", "envoy", "-sidecar-for=app", "-admin-bind=127.0.0.1:19000", *flags)
    else:
        print("NOT RUN: Envoy")
    configure({"lictor-min-available": "50%"})
    within(60, "six instances", lambda: counts() == {6})


def minimum():
    def holds():
        return min(counts()) >= 3

    respond(503)
    throughout(40, "a shared dependency fails", holds)
    for host in WORKERS[1:]:
        agents[host].terminate()
        agents[host].wait()
        start(host)
    within(15, "agents restart", lambda: len(api("health/service/web")) == 6 and counts() == {3})
    leader = int(api("status/leader").split(":")[0].split(".")[-1])
    kill(leader)
    throughout(30, "an election", lambda: counts() == {3})
    for host in SERVERS:
        kill(host)
    throughout(30, "no servers", lambda: len(resolve()) == 3)
    for host in SERVERS:
        start(host)
    respond(200)
    within(60, "nothing was deregistered", lambda: counts() == {6})
    sides = WORKERS[1:], [*SERVERS, *MONITORS, CLIENT]
    rules = [f"meta skgid {{ {str(one)[1:-1]} }} ip daddr {{ {','.join(map(ip, other))} }} th dport 8301" for one, other in (sides, sides[::-1])]
    with dropped(*rules):
        throughout(45, "five agents lose gossip", holds)
        assert counts() == {3} and len(resolve(host=WORKERS[1])) == 3
    within(90, "they return", lambda: counts() == {6})
    throughout(20, "all checks flap", lambda: respond((200, 500)[int(time.time()) % 2]) or holds())
    respond(200)
    within(23, "damping ends", lambda: counts() == {6})
    for host in WORKERS[1:]:
        instances[host, 80].shutdown()
        instances[host, 80].server_close()
    within(5, "killed instances are not retained", lambda: counts() == {1})
    for host in WORKERS[1:]:
        serve(host)
    within(30, "they return", lambda: counts() == {6})
    with dropped(f"ip daddr {ip(WORKERS[1])}-{ip(WORKERS[-1])}", f"meta skgid {WORKERS[1]}-{WORKERS[-1]}"):
        within(30, "vanished machines are not retained", lambda: counts() == {1})
    within(90, "they return", lambda: counts() == {6})


@contextlib.contextmanager
def calling(hosts, service, paths=("/work",)):
    """A sidecar with the token of this service on each of these machines, and a client that gives up after a second."""

    def call(port):
        while not is_over.wait(0.05):
            with contextlib.suppress(OSError, http.client.HTTPException):
                urllib.request.urlopen(f"http://127.0.0.1:{port}{random.choice(paths)}", timeout=1).read()

    is_over, sidecars = threading.Event(), []
    for host in hosts:
        flags = [f"-http-addr={ip(host)}:8500", f"-token={token_of(service)}", f"-http-upstream=web:{9100 + host}"]
        sidecars.append(spawn(f"sidecar{host}", "lictor", "sidecar", *flags, group=100 + host))
        threading.Thread(target=call, args=[9100 + host], daemon=True).start()
    time.sleep(3)
    yield
    is_over.set()
    for sidecar in sidecars:
        assert sidecar.poll() is None
        sidecar.kill()


def callers():
    def shown(*command):
        flags = [f"-http-addr={ip(CLIENT)}:8500", f"-token={ROOT}"]
        return subprocess.run(["lictor", *command[:1], *flags, *command[1:]], capture_output=True, text=True, check=False).stdout

    def nothing_is_removed(what):
        # A report needs six hangs at one instance, and the client waits a second for each.
        within(45, f"{what}: reported", lambda: api("health/reports"))
        throughout(15, f"{what}: nothing is removed", lambda: len(resolve()) == 6)

    def settle():
        faults.clear()
        within(40, "the reports expire", lambda: not api("health/reports") and len(resolve()) == 6)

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
    session = api("session/create", {}, erring)["ID"]
    with calling(WORKERS[:3], "api"):
        faults.update({ip(erring): 500, ip(hanging): "hang"})
        with dropped(f"meta skgid != {firewalled} ip daddr {ip(firewalled)} tcp dport 80-81"):
            within(30, "instances that give 500, hang or are firewalled leave DNS", lambda: resolve() == {ip(host) for host in WORKERS[:3]})
            assert "no response in time" in shown("health", "web") and api(f"session/info/{session}")
        faults.clear()
        within(70, "they return when repaired", lambda: len(resolve()) == 6)
        throughout(20, "they stay", lambda: len(resolve()) == 6)
    assert not api("health/reports") and "_callers" not in str(api("health/state/any"))


def reachability():
    configure({"lictor-probe": "true"})
    for host in MONITORS:
        agents[host].send_signal(signal.SIGHUP)
    with dropped(f"meta skgid != {WORKERS[1]} ip daddr {ip(WORKERS[1])} tcp dport 80-81"):
        within(30, "a firewalled instance leaves", lambda: counts() == {5})
    within(30, "it returns", lambda: counts() == {6})


def databases():
    programs = Path(max(glob.glob("/usr/lib/postgresql/*/bin")))
    os.mkdir("pg")
    shutil.chown("pg", "postgres")
    run(programs / "initdb", "--no-sync", "pg", user="postgres")
    postgres = spawn("postgres", programs / "postgres", "-D", "pg", "-h", ip(EXTERNAL), "-k", "", user="postgres")
    redis = spawn("redis", "redis-server", "--bind", ip(EXTERNAL), "--replica-serve-stale-data", "no")
    for name in "postgres", "redis":
        external(name, {"TCP": f"{name}://{ip(EXTERNAL)}"}, **{"external-probe": "true"})
        api("agent/service/register", {"Name": name, "Check": {"TCP": f"{name}://{ip(EXTERNAL)}", "Interval": "2s", "Timeout": "1s"}})

    def all_pass():
        return len(resolve("postgres")) == len(resolve("redis")) == 2 and counts() == {6}

    within(15, "databases pass", all_pass)
    within(15, "pings pass", lambda: sum(one["Output"] == "Node alive or reachable" for one in api("health/state/passing")) == 2)
    session = spawn("psql", programs / "psql", "-h", ip(EXTERNAL), "-U", "postgres", stdin=subprocess.PIPE)
    before = api("health/node/redis")
    with dropped(f"meta skgid {MONITORS[0]} th dport != 8300-8301 th sport != 8301"):
        throughout(20, "one isolated monitor changes nothing", lambda: all_pass() and api("health/node/redis") == before)
        assert "critical" in str(api("health/votes?service=redis"))
    within(30, "all votes pass", lambda: all(vote["Status"] == "passing" for one in api("health/votes") for vote in one["Votes"]))
    with dropped("ip protocol icmp"):
        within(25, "pings fail", lambda: "Node not live" in str(api("health/node/redis")))
    within(25, "they pass again", all_pass)
    kill(MONITORS[1])
    postgres.terminate()
    within(4, "PostgreSQL rejects sessions, with one monitor dead", lambda: is_critical("postgres", "57P03"))
    session.kill()
    within(15, "PostgreSQL is gone", lambda: is_critical("postgres", "connection refused"))
    start(MONITORS[1])
    redis.send_signal(signal.SIGSTOP)
    within(6, "Redis is stopped", lambda: is_critical("redis", "timed out"))
    redis.send_signal(signal.SIGCONT)
    within(30, "Redis continues", lambda: len(resolve("redis")) == 2)
    run("redis-cli", "-h", ip(EXTERNAL), "replicaof", ip(EXTERNAL), "1")
    within(4, "Redis has no master", lambda: not resolve("redis") and "MASTERDOWN" in str(api("health/node/redis")))


def protocols():
    """Roles, passwords, PgBouncer, Redis Cluster and MariaDB, as checks of an agent."""
    programs = Path(max(glob.glob("/usr/lib/postgresql/*/bin")))
    host = ip(EXTERNAL + 2)

    def finds(url, reason=None):
        api("agent/check/register", {"Name": "db", "TCP": url.replace("HOST", host), "Interval": "1s", "Timeout": "1s"})

        def holds():
            check = api("agent/checks")["db"]
            assert "tuna" not in check["Output"]
            return (check["Status"] == "passing") == (reason is None) and (reason or "Success") in check["Output"]

        within(20, f"{url}: {reason or 'passes'}", holds)
        api("agent/check/deregister/db", {})

    for name, owner in ("primary", "postgres"), ("replica", "postgres"), ("maria", "mysql"):
        os.mkdir(name, 0o700)
        shutil.chown(name, owner)
    run(programs / "initdb", "--no-sync", "primary", user="postgres")
    with open("primary/pg_hba.conf", "a") as rules:
        rules.write("host all,replication all all trust\n")
    primary = spawn("primary", programs / "postgres", "-D", "primary", "-h", host, "-k", "", user="postgres")
    finds("postgres://HOST?role=primary")
    run(programs / "pg_basebackup", "-h", host, "-D", "replica", "-R", "-N", "-c", "fast", user="postgres")
    spawn("replica", programs / "postgres", "-D", "replica", "-h", host, "-p", "5433", "-k", "", user="postgres")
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
    run(programs / "psql", "-h", host, "-U", "postgres", "-c", "CREATE USER app PASSWORD 'x'; SELECT pg_reload_conf()")
    finds("postgres://app@HOST?role=primary", "asks for a password")
    assert "authentication failed" not in Path("primary.log").read_text()
    assert not re.search("reset by peer|unexpected EOF", Path("primary.log").read_text())
    primary.send_signal(signal.SIGINT)
    primary.wait()
    finds("postgres://HOST:6432", "TCP check")
    run(programs / "pg_ctl", "-D", "replica", "promote", user="postgres")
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
        Path(f"etc{monitor}/logins.json").write_text(json.dumps({"monitor": {"logins": [f"redis://:tuna%2Ffish@{host}"]}}))
        agents[monitor].send_signal(signal.SIGHUP)
    service = "-node=cache", f"-address={host}", "-name=cache", f"-check=redis://{host}?role=primary"
    run("lictor", "services", "register", f"-http-addr={ip(CLIENT)}:8500", f"-token={ROOT}", *service)
    within(45, "monitors log in", lambda: resolve("cache") == {host})
    assert "tuna" not in str([api("health/node/cache"), api("agent/self", host=MONITORS[0])])

    options = "--no-defaults", f"--datadir={os.path.abspath('maria')}", "--user=mysql"
    run("mariadb-install-db", *options)
    socket = f"--socket={os.path.abspath('maria/socket')}"
    spawn("maria", "mariadbd", *options, socket, f"--bind-address={host}", "--max-connect-errors=1", "--performance-schema")

    def sql(statement):
        return run("mariadb", "--no-defaults", socket, "-NBe", statement).strip()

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
        return run(programs / "mysql", "--no-defaults", f"--socket={folder}/socket", "-uroot", *login, "-NBe", statement).strip()

    def start_server() -> subprocess.Popen[bytes]:
        return spawn("mysql", programs / "mysqld", *options, f"--socket={folder}/socket", f"--bind-address={host}", "--mysqlx=OFF")

    def all_are(status: str, output: str = "") -> bool:
        """Asks the agent and the monitors, since the catalog gets a new output only later."""
        checks = [check for check in api("agent/checks").values() if check["ServiceName"] == "mysql"]
        checks += [vote for target in api("health/votes?service=mysql") for vote in target["Votes"]]
        return len(checks) == 5 and all(check["Status"] == status and re.search(output, check["Output"]) for check in checks)

    def delayed_logins() -> int:
        return int(sql("SELECT COUNT(*) FROM performance_schema.processlist WHERE command = 'Connect' AND time > 0"))

    server = start_server()
    within(60, "MySQL starts", lambda: "ready for connections" in Path("mysql.log").read_text())
    sql("CREATE USER app IDENTIFIED BY 'x' FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME 1")
    sql("INSTALL COMPONENT 'file://component_connection_control'")
    url = f"mysql://app@{host}"
    external("mysql", {"TCP": url, "Timeout": "1s"})
    checks = [{"TCP": url, "Interval": "1s", "Timeout": "1s"}] * 2
    api("agent/service/register", {"Name": "mysql", "Checks": checks})

    within(30, "denied checks pass, and name their user", lambda: all_are("passing", "let the user lictor"))
    within(30, "MySQL delays logins", lambda: delayed_logins() > 0)
    throughout(40, "the agent and each monitor hold one login at most", lambda: all_are("passing") and delayed_logins() <= 4)
    assert sql("SELECT 1", "-uapp", "-px") == "1", "the account is not locked"

    with dropped(f"ip daddr {host}"):
        within(25, "a machine vanishes during a delay", lambda: all_are("critical"))
    within(90, "it returns", lambda: all_are("passing"))
    server.kill()
    server.wait()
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


def allow():
    serve(EXTERNAL)
    serve(OUTSIDE)
    external("direct", {"HTTP": f"http://{ip(OUTSIDE)}"})
    external("redirected", {"HTTP": f"http://{ip(EXTERNAL)}/away"})
    within(20, "refusals are a trouble", lambda: "monitor.allow (and 1 more)" in str(api("health/troubles")))
    assert ip(OUTSIDE) not in requested


def scale():
    spawn("target", "lictor", "agent", "-dev", "-log-level=error", f"-bind={ip(91)}", f"-client={ip(91)}", "-hcl=limits { http_max_conns_per_client = 2000 }")
    for number in range(5000):
        external(f"many{number}", {"HTTP": f"http://{ip(91)}:8500/v1/status/leader?{number}", "Interval": "10s"})

    def all_pass():
        return not any(check["Node"].startswith("many") for check in api("health/state/critical"))

    within(60, "5,000 targets pass", all_pass)
    throughout(45, "they keep passing", all_pass)
    assert sum(vote["Status"] == "passing" for one in api("health/votes") for vote in one["Votes"]) >= 15000
    peaks = [int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{agents[host].pid}/status").read_text())[1]) >> 10 for host in MONITORS]
    print(f"peak memory of the monitors: {peaks} MiB")
    assert max(peaks) < 100


run("lictor", "secure", "init", *(f"-server={ip(host)}" for host in SERVERS))
ROOT = Path("secure/operator/management-token").read_text().strip()
set_up()
for step in minimum, reachability, callers, databases, protocols, mysql, allow, scale:
    if sys.argv[1:] in ([], [step.__name__]):
        step()
