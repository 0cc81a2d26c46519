"""The rules on a machine's own network, beside Docker's."""

import os
import shutil
from pathlib import Path

from harness import kill, processes, wait
from mesh import Mesh, expect, run, start, until
from namespace import Namespace

# The machine has both of these addresses, and `other` is its neighbour.
FIRST, SECOND, OTHER = "172.29.0.1", "172.29.0.20", "172.29.0.2"
REDIRECT = "lictor connect redirect-traffic -proxy-uid=102 -proxy-id=shop-sidecar-proxy -token-file=shop.token -exclude-uid=0"
NOBODY = "setpriv --reuid=65534 --regid=65534 --clear-groups"


def start_docker() -> None:
    start("docker", f"dockerd --host {os.environ['DOCKER_HOST']}")
    wait("Docker", lambda: "Server Version" in run("docker info", check=False))


def fetch(prefix: str, target: str) -> str:
    return run(f"{prefix} curl -s -m 3 http://{target}/name", check=False)


class Machine:
    def __init__(self, mesh: Mesh) -> None:
        self.mesh = mesh
        self.other = Namespace("other", "172.29.0")
        run(f"ip address add {SECOND}/24 dev other")
        for name, prefix in [("other", self.other.enter), ("shop", "")]:
            Path(f"{name}-site").mkdir()
            Path(f"{name}-site/name").write_text(name)
            start(f"{name}-site", f"{prefix} python3 -m http.server -d {name}-site 8080")
        proxy = {"Mode": "transparent", "Config": {"bind_port": 20001}}
        connect = {"SidecarService": {"Port": 20000, "Check": {"TTL": "1h"}, "Proxy": proxy}}
        mesh.agent.put("agent/service/register", {"Name": "shop", "Address": SECOND, "Port": 8080, "Connect": connect}, mesh.token("shop"))
        mesh.start_envoy("shop", 19010, prefix="setpriv --reuid=102 --regid=102 --clear-groups")

    def start_container(self) -> None:
        run("docker run --detach --name=site --publish=8081:80 busybox /busybox httpd -f -p 80")
        wait("the container", lambda: fetch("", "127.0.0.1:8081") == "container")

    def test_traffic(self, order: str) -> None:
        outside = self.other.enter
        call = f"docker exec site /busybox wget -qO- http://{OTHER}:8080/name"
        until(f"{order}: a container reaches another machine", lambda: run(call, check=False) == "other")
        until(f"{order}: a published port stays open", lambda: fetch(outside, f"{FIRST}:8081") == "container")
        expect(f"{order}: the program's port is closed", fetch(outside, f"{FIRST}:8080"), "")
        until(f"{order}: programs pass through the proxy", lambda: fetch(NOBODY, f"{OTHER}:8080") == "other")
        handshake = run(f"{outside} curl -kv -m 3 https://{SECOND}:20000/", check=False)
        expect(f"{order}: the registered port leads to the proxy at the second address", "Request CERT" in handshake)
        until(f"{order}: programs reach the published port", lambda: fetch(NOBODY, f"{FIRST}:8081") == "container")
        self.mesh.entry("mesh", "mesh", TransparentProxy={"MeshDestinationsOnly": True})
        until(f"{order}: Docker's NAT bypasses no MeshDestinationsOnly", lambda: not fetch(NOBODY, f"{FIRST}:8081"))
        self.mesh.entry("mesh", "mesh")


def import_image() -> None:
    Path("image").mkdir()
    Path("image/name").write_text("container")
    shutil.copy("/bin/busybox", "image")
    run("tar -cf image.tar -C image .")
    run("docker import image.tar busybox")


def test(mesh: Mesh) -> None:
    before = set(processes)
    machine = Machine(mesh)
    until("without rules, the program is reachable", lambda: fetch(machine.other.enter, f"{FIRST}:8080") == "shop")
    expect("an agent that is not excluded is named", "add -exclude-uid=0" in run(f"{REDIRECT.rpartition(' ')[0]} -print"))
    run(REDIRECT)
    start_docker()
    import_image()
    machine.start_container()
    machine.test_traffic("Docker's rules last")

    run("lictor connect redirect-traffic -remove")
    captured, published = [line for line in run(REDIRECT).splitlines() if "Warning" in line]
    expect("a published port is not called captured", ("8080" in captured, "8081" in captured, "8081" in published), (True, False, True))
    machine.test_traffic("Docker's rules first")

    run("nft 'add table inet tuning; add chain inet tuning in { type filter hook prerouting priority -300; tcp dport 8080 notrack; }'")
    run("nft 'add chain inet tuning out { type filter hook output priority -300; tcp sport 8080 notrack; }'")
    expect("an untracked port is closed", fetch(machine.other.enter, f"{FIRST}:8080"), "")
    run("nft delete table inet tuning")
    run("lictor connect redirect-traffic -remove")
    mesh.agent.put("agent/service/deregister/shop")
    # Docker stays for the other parts.
    kill(*set(processes) - before - {"docker"})
