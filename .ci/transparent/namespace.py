"""Network namespaces beside the machine's."""

from pathlib import Path

from harness import wait
from mesh import run, start


class Namespace:
    """It has the address NETWORK.2, and its default route is the machine's interface NAME at NETWORK.1."""

    def __init__(self, name: str, network: str) -> None:
        pid = start(f"{name}-namespace", "unshare --net sleep infinity")
        wait("the namespace", lambda: Path(f"/proc/{pid}/comm").read_text() == "sleep\n")
        self.namespace = f"/proc/{pid}/ns/net"
        self.enter = f"nsenter --net={self.namespace}"
        run(f"ip link add {name} type veth peer name eth0 netns {pid}")
        run(f"ip address add {network}.1/24 dev {name}")
        run(f"ip link set {name} up")
        self.inside(f"ip address add {network}.2/24 dev eth0")
        self.inside("ip link set lo up")
        self.inside("ip link set eth0 up")
        self.inside(f"ip route add default via {network}.1")

    def inside(self, command: str) -> str:
        return run(f"{self.enter} {command}")
