"""The steps of .ci/bridge/run. Times are printed, and only generous limits are asserted."""

import base64
import json
import os
import signal
import time
from functools import partial

from fleet import ROOT, Agent, Programs, run
from harness import Json, stop, wait
from programs import Job, Vault, Watchers

RULES = """node_prefix "" { policy = "read" } node_prefix "m" { policy = "write" } session_prefix "m" { policy = "write" }
    service_prefix "" { policy = "read" } service_prefix "web" { policy = "write" } key_prefix "app/" { policy = "write" }
    query_prefix "" { policy = "read" } agent_prefix "m" { policy = "read" }"""
MANAGEMENT = {"Policies": [{"Name": "global-management"}]}
NARROW = {"Policies": [{"Name": "app"}]}
# The bridge begins with the first, which falls silent later.
FROM = [f"-from=https://127.0.0.{host}:8501" for host in (11, 12, 10)]


def register(machine: Agent, port: int = 80) -> bool:
    check = {"TTL": "1h", "Status": "passing"}
    machine.put("agent/service/register", {"Name": "web", "Port": port, "Meta": {"empty": ""}, "Check": check, "Connect": {"SidecarService": {}}}, "")
    machine.put("agent/check/pass/service:web", None, "")
    return True


def bridge(*arguments: str, code: int | None = 0) -> str:
    return run("lictor", "migrate", "bridge", *arguments, code=code)


def status() -> Json:
    return servers[0].get("operator/bridge")


def settle() -> None:
    def is_listed(program: str, names: list[str]) -> object:
        return (status()["Machines"] or {}).get(program.title()) == names

    def is_mirrored(machine: Agent) -> bool:
        other = consul if machine.program == "lictor" else servers[0]
        return "lictor-mirror" in str(other.get(f"health/node/{machine.name}")) and len(other.passing()) == 3

    wait("all instances on both sides", lambda: all(len(agent.passing()) == 3 for agent in [consul, *machines]))
    for program in ("consul", "lictor"):
        names = [machine.name for machine in machines if machine.program == program]
        wait(f"{names} in {program}", partial(is_listed, program, names))
    wait("no problem", lambda: not status()["Problems"])
    for machine in machines:
        wait("a mirror", partial(is_mirrored, machine))
        machine.is_settled = True


def watchers_hear() -> None:
    value = time.monotonic_ns()
    machines[0].put("kv/app/watched", value, "")
    wait("watchers", lambda: all(programs.seen.get(machine, [0])[0] == value for machine in machines), 15)


def move(machine: Agent, program: str, how: signal.Signals) -> None:
    time.sleep(max(0, moves[-1] + 90 - time.monotonic()) if 0 < len(moves) < 3 else 0)
    moves.append(time.monotonic())
    index = machine.request("GET", "health/service/web").index
    machine.stop(how)
    machine.start(program)
    settle()
    print(f"ok: {machine.name} has moved to {program} after {how.name} in {time.monotonic() - moves[-1]:.1f} s")
    watchers_hear()
    wait("a prune at every server", lambda: program == "consul" or all(row["Name"] != machine.name for one in former for row in one.get("agent/members")))
    assert program == "consul" or machine.request("GET", f"health/service/web?index={index}&wait=5m").index > index


def changes_cross(machine: Agent, own: Agent, other: Agent) -> None:
    def crosses(what: str, port: int | None) -> None:
        wait(what, lambda: own.passing().get(machine.name) == port)
        print(f"ok: {what} in {machine.program} crosses in {wait(what, lambda: other.passing().get(machine.name) == port, 15):.1f} s")

    machine.put("agent/check/fail/service:web")
    crosses("a failing check", None)
    register(machine, 81)
    crosses("a new port", 81)
    machine.put("agent/maintenance?enable=true")
    crosses("maintenance", None)
    machine.put("agent/maintenance?enable=false")
    crosses("its end", 81)
    machine.stop()
    crosses("a killed machine", None)
    machine.start(machine.program)
    settle()


def copies_follow(moved: Agent) -> None:
    token = consul.put("acl/token", NARROW)
    assert moved.get("acl/token/self", token["SecretID"]) and moved.get("health/service/web", token["SecretID"])
    consul.expect("DELETE", f"acl/token/{token['AccessorID']}")
    took = wait("a deleted token", lambda: moved.request("GET", "health/service/web", None, token["SecretID"]).status == 403, 15)
    print(f"ok: a new token works at once, and a deleted one fails after {took:.1f} s")
    token = moved.put("acl/token", NARROW)
    assert consul.get("acl/token/self", token["SecretID"]) and moved.request("PUT", "kv/other", 1, token["SecretID"]).status == 403
    moved.put("config", {"Kind": "service-defaults", "Name": "web", "Protocol": "http"})
    moved.expect("POST", "connect/intentions", {"SourceName": "a", "DestinationName": "web", "Action": "allow"})
    moved.expect("POST", "query", {"Name": "near", "Service": {"Service": "web"}})
    moved.put("catalog/register", {"Node": "external", "Address": "192.0.2.1", "Service": {"Service": "db"}, "Check": {"Name": "port", "Status": "passing"}})
    for agent in (moved, consul):
        assert agent.get("config/service-defaults/web")["Protocol"] == "http" and agent.get("query/near/execute")["Nodes"]
        assert agent.get("connect/intentions/check?source=a&destination=web")["Allowed"]
        wait("an external node", partial(agent.passing, "db"))
    for state in ("warning", "passing"):
        [row] = moved.get("health/node/external?consistent")
        moved.put("txn", [{"Check": {"Verb": "cas", "Check": {name: row[name] for name in ("Node", "CheckID", "Name", "ModifyIndex")} | {"Status": state}}}])
    moved.put("agent/check/register", {"Name": "new", "TTL": "1h", "Status": "passing"})
    moved.put("session/create", {"Checks": ["serfHealth", "new"], "TTL": "10s"})
    moved.put("agent/check/deregister/new")
    assert b"cannot change" in moved.request("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {}}).body
    run("lictor", "lock", "at-a-server", "true")
    print("ok: writes go to Consul, and are copied")


def versions() -> set[tuple[str, str, int]]:
    """The index of every mirrored service and check."""
    nodes = [node for side in (consul, servers[0]) for node in side.get("internal/ui/nodes") if "lictor-mirror" in (node["Meta"] or {})]
    rows = [(node["Node"], row) for node in nodes for row in (node["Services"] or []) + (node["Checks"] or [])]
    return {(node, row.get("ID") or row["CheckID"], row["ModifyIndex"]) for node, row in rows}


def failures_delete_nothing() -> None:
    before = versions()
    consul.put(f"acl/token/{bridge_token['AccessorID']}", {"Policies": []})
    wait("a trouble", lambda: "global-management" in run("lictor", "troubles", code=None))
    consul.put(f"acl/token/{bridge_token['AccessorID']}", MANAGEMENT)
    settle()
    run("ip", "rule", "add", "pref", "1", "to", "127.0.0.8/29", "dport", "8501", "blackhole")
    wait("a trouble", lambda: "Consul does not respond" in run("lictor", "troubles", code=None))
    assert servers[1].request("GET", "kv/app/watched?stale").status == 500
    run("ip", "rule", "del", "pref", "1")
    settle()
    assert versions() == before
    print("ok: a narrow token and a cut link are troubles, and delete nothing")


def silent_server_is_left(moved: Agent) -> None:
    """Only its HTTPS port is cut, since Consul's own agents would hang at a frozen server."""
    session = moved.put("session/create", {"TTL": "10s"})["ID"]
    run("ip", "rule", "add", "pref", "1", "from", former[1].host, "sport", "8501", "blackhole")
    start = time.monotonic()
    moved.put(f"session/renew/{session}")
    time.sleep(1)
    watchers_hear()
    print(f"ok: a renewal and the watchers leave a silent server within {time.monotonic() - start:.1f} s")
    run("ip", "rule", "del", "pref", "1")


def vault_is_found(server: Agent) -> None:
    wait("Vault from both sides", lambda: all(list(agent.passing("vault")) == [server.name] for agent in [consul, *machines]))
    assert all(server.host in machine.dns_response("active.vault.service.consul") for machine in machines)
    assert vault.run("read", "-field=value", "kv/a") == "secret"
    print(f"ok: every machine finds Vault on {server.name}")


def group_is_replaced() -> None:
    def start(name: str, host: int, program: str) -> Agent:
        machine = Agent(name, host).start(program)
        wait("a registration", lambda: machine.request("PUT", "agent/service/register", {"Name": "batch", "Port": 80}).status == 200)
        return machine

    def is_served(group: list[Agent]) -> bool:
        return all(set(agent.passing("batch")) == {one.name for one in group} for agent in (consul, machines[0]))

    old = [start(f"old-group{number}", 40 + number, "consul") for number in range(6)]
    new = [start(f"new-group{number}", 50 + number, "lictor") for number in range(2)]
    wait("both groups", lambda: {one.name for one in new} <= set(status()["Machines"]["Lictor"]))
    assert {one.name for one in new} <= set(consul.passing("batch"))
    wait("both groups", lambda: is_served(old + new))
    for one in old:
        one.process.terminate()
    wait("the old group to leave", lambda: len(consul.passing("batch")) == len(new))
    took = wait("the same in lictor", lambda: machines[0].passing("batch") == consul.passing("batch"), 10)
    # A Consul agent can register again while it leaves. Consul's leader removes it within a minute.
    for one in old:
        one.process.wait(30)
    wait("only the new group", lambda: is_served(new))
    assert not status()["Problems"]
    print(f"ok: six machines that leave Consul are gone from lictor {took:.1f} s later, without a confirmation")
    for one in new:
        one.stop(signal.SIGTERM)
    wait("no group", lambda: is_served([]), 10)
    settle()


def many_watchers(moved: Agent) -> None:
    """Half of them watch one key, each with one of ten tokens, and the others a key of their own."""

    def write(value: int) -> None:
        operations = [{"KV": {"Verb": "set", "Key": key, "Value": base64.b64encode(b"%d" % value).decode()}} for key in sorted(set(keys))]
        for first in range(0, len(operations), 64):
            consul.put("txn", operations[first : first + 64])

    def watch_change(value: int, is_passing: bool) -> None:
        write(value)
        watchers = Watchers(queries)
        watchers.hear(value)
        time.sleep(5)
        write(value + 1)
        print(f"ok: 1,000 watchers hear of a change within {watchers.hear(value + 1):.1f} s")
        moved.put(f"agent/check/{'pass' if is_passing else 'fail'}/service:web")
        wait("a change of health", lambda: (moved.name in consul.passing()) == is_passing, 10)
        time.sleep(12)
        found = status()
        assert not found["Problems"] and "http_max_conns_per_client" in found["Notices"][0] and not watchers.errors
        watchers.abandon()

    keys = [f"app/w{max(0, number - 499)}" for number in range(1000)]
    tokens = [consul.put("acl/token", NARROW)["SecretID"] for _ in range(10)]
    queries = [(moved, key, tokens[number % 10], ["", "stale", ""][number % 3]) for number, key in enumerate(keys)]
    job = Job("watched", moved)
    wait("the lock", job.ran)
    watch_change(1, is_passing=False)
    watch_change(3, is_passing=True)
    assert job.process.poll() is None and time.time() - job.ran()[-1] < 5
    stop("watched")
    print("ok: a lock and the mirrors outlast them, also after 1,000 abandoned queries")


def lock_has_one_holder(moved: Agent, remaining: Agent) -> None:
    first = Job("first", moved)
    wait("the lock", first.ran)
    second = Job("second", remaining)
    time.sleep(2)
    for direction, port in (("to", "dport"), ("from", "sport")):
        run("ip", "rule", "add", "pref", "1", direction, "127.0.0.8/29", port, "8501", "blackhole")
    cut = time.time()
    wait("the second holder", second.ran, 120)
    time.sleep(2)
    ended, began = first.ran()[-1] - cut, second.ran()[0] - cut
    assert ended < began and first.process.poll() is not None, (ended, began)
    print(f"ok: after a cut, the first job under `consul lock` ends after {ended:.0f} s, and the second begins after {began:.0f} s")
    for _ in range(2):
        run("ip", "rule", "del", "pref", "1")
    stop("second")
    settle()


def token_is_replaced() -> None:
    """By one that the bridge can no longer copy."""
    consul.expect("DELETE", f"acl/token/{bridge_token['AccessorID']}")
    wait("a problem", lambda: "token" in str(status()["Problems"]))
    expiring = consul.put("acl/token", MANAGEMENT | {"ExpirationTTL": "2h"})["SecretID"]
    bridge("start", *FROM, f"-token={expiring}")
    wait("a notice", lambda: "token expires at" in bridge("status", code=None))
    bridge("start", *FROM, f"-from-token={consul.put('acl/token', MANAGEMENT)['SecretID']}")
    settle()
    assert "expires" not in bridge("status")
    print("ok: a new token replaces a deleted one, and its expiry is shown")


def kill_leader() -> None:
    [leader] = [server for server in servers if servers[0].get("status/leader").startswith(server.host)]
    leader.stop()
    time.sleep(3)
    leader.start("lictor")
    wait("a leader", status)


def large_catalog() -> None:
    def instance(node: str, number: int, status: str = "passing") -> list[object]:
        check = {"Node": node, "CheckID": f"c{number}", "Name": "c", "ServiceID": f"s{number}", "Status": status}
        return [{"Service": {"Verb": "set", "Node": node, "Service": {"ID": f"s{number}", "Service": f"s{number}"}}}, {"Check": {"Verb": "set", "Check": check}}]

    for node in (f"n{number}" for number in range(500)):
        consul.put("txn", sum((instance(node, number) for number in range(10)), [{"Node": {"Verb": "set", "Node": {"Node": node, "Address": "192.0.2.2"}}}]))
    wait("5,000 instances", lambda: len(servers[0].passing("s9")) == 500)
    before = versions()
    consul.put("txn", instance("n7", 9, "critical")[1:])
    took = wait("a change", lambda: len(servers[0].passing("s9")) == 499)
    assert len(versions() - before) == 1
    print(f"ok: with 500 nodes and 5,000 instances, one change is one write, after {took:.1f} s")


# The rule for local addresses comes later, so that a link can be cut.
run("sh", "-ec", "ip rule add pref 2 table local; ip rule del pref 0")
for kind in (["ca", "create"], ["cert", "create", "-server"], ["cert", "create", "-client"]):
    run("consul", "tls", *kind)
former = [Agent(f"old{number}", 10 + number, 3).start("consul") for number in (0, 1, 2)]
consul = former[0]
servers = [Agent(f"new{number}", 20 + number, 3).start("lictor") for number in (1, 2, 3)]
wait("Consul", lambda: consul.put("acl/policy", {"Name": "app", "Rules": RULES}))
wait("ACLs at every server", lambda: all(one.get("acl/token/self") for one in former))
bridge_token = consul.put("acl/token", MANAGEMENT)
machines = [Agent(f"m{number}", 30 + number, 0, consul.put("acl/token", NARROW)["SecretID"]).start("consul") for number in (1, 2, 3)]
for one in machines:
    wait("a registration", partial(register, one))
for key in ("counter", "watched"):
    consul.put(f"kv/app/{key}", 0)
wait("instances", lambda: len(consul.passing()) == 3)
vault = Vault().start(former[2])
vault.run("secrets", "enable", "-path=kv", "kv")
vault.run("write", "kv/a", "value=secret")
programs = Programs(machines)
moves: list[float] = []
os.environ |= {
    "CONSUL_HTTP_ADDR": "https://127.0.0.21:8501", "CONSUL_HTTP_TOKEN": ROOT, "CONSUL_TLS_SERVER_NAME": "server.dc1.consul",
    "CONSUL_CACERT": "consul-agent-ca.pem", "CONSUL_CLIENT_CERT": "dc1-client-consul-0.pem", "CONSUL_CLIENT_KEY": "dc1-client-consul-0-key.pem",
}  # fmt: skip
wait("lictor", status)
assert "restore a new snapshot" in bridge("start", *FROM, code=1)
run("consul", "snapshot", "save", "-http-addr=https://127.0.0.10:8501", "consul.snap")
run("lictor", "snapshot", "restore", "consul.snap")
try:
    bridge("start", *FROM)
    settle()
    bridge("stop")
    assert not versions() and len(consul.passing()) == 3 and servers[0].request("PUT", "kv/a", 1).status == 500
    print(bridge("start", *FROM, f"-token={bridge_token['SecretID']}"))
    move(machines[0], "lictor", signal.SIGTERM)
    copies_follow(machines[0])
    vault_is_found(former[2])
    silent_server_is_left(machines[0])
    group_is_replaced()
    many_watchers(machines[0])
    lock_has_one_holder(machines[0], machines[2])
    changes_cross(machines[0], servers[0], consul)
    changes_cross(machines[2], consul, servers[0])
    move(machines[1], "lictor", signal.SIGKILL)
    assert "m3" in bridge("finish", code=1) and "-force" in bridge("stop", code=1)
    time.sleep(15)
    idle = versions()
    failures_delete_nothing()
    kill_leader()
    time.sleep(max(0, moves[-1] + 180 - time.monotonic()))
    assert versions() == idle, versions() ^ idle
    print("ok: mirrors outlast 150 s, and an idle bridge writes nothing")
    token_is_replaced()
    move(machines[2], "lictor", signal.SIGTERM)
    move(machines[0], "consul", signal.SIGTERM)
    move(machines[0], "lictor", signal.SIGTERM)
    assert former[2].name in bridge("finish", code=1)
    stop("vault")
    vault.start(servers[2])
    vault_is_found(servers[2])
    stop("vault")
    large_catalog()

    held, ended, later = (machines[1].put("session/create", {"LockDelay": "60s"})["ID"] for _ in range(3))
    assert machines[1].put(f"kv/held?acquire={held}") and machines[1].put(f"kv/delayed?acquire={ended}")
    machines[1].put(f"session/destroy/{ended}")
    revoked = consul.put("acl/token", NARROW)["AccessorID"]
    servers[0].put("operator/bridge/finish")
    kill_leader()
    print(bridge("finish"))
    assert not any(machines[2].put(f"kv/{key}?acquire={later}") for key in ("held", "delayed"))
    assert machines[2].get(f"session/info/{held}")[0]["NodeChecks"] == ["serfHealth"]
    watchers_hear()
    time.sleep(30)
    programs.check(machines[0])
    assert not status()["Problems"] and "has finished" in bridge("start", *FROM, code=1)
    consul.put("kv/late", 1)
    wait("a trouble", lambda: "writes that lictor lacks" in run("lictor", "troubles", code=None))
    assert status()["Problems"][0].endswith(": keys")
    consul.expect("DELETE", f"acl/token/{revoked}")
    consul.expect("DELETE", "config/service-defaults/web")
    consul.put("catalog/deregister", {"Node": "n7"})
    wait("the deletions", lambda: status()["Problems"][0].endswith("keys, config entries or intentions, tokens, the catalog (n7)"))
    bridge("stop")
    assert not versions() and len(machines[0].passing()) == 3 and machines[0].passing("db") and consul.passing("db")
    print("ok: later writes and deletions are a trouble, and stop removes only mirrors")
except (AssertionError, OSError):
    print(json.dumps(status(), indent=1))
    raise
