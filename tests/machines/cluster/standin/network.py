"""The test cluster's network: each pod is linked to its node, and each node to the hub.

The hub is the cluster's own network namespace. A node sends every packet of its pods to the hub,
which applies Services and NetworkPolicies. A *silent* node forwards no packets. It drops those for
its pods only after the hub has tracked them. A repeated SYN therefore goes to the same unreachable
pod, as it does behind kube-proxy.
"""

import subprocess
from pathlib import Path

from tests.machines.cluster.api import ADDRESS

SERVICES = "10.96.0.0/16"
SILENT = Path("/run/silent")
"""A folder with one file for each node whose packets are being dropped."""
GATEWAY = "169.254.1.1"
"""The default gateway of every pod. Each node has this address on its links to pods."""
ROUTER = (
    "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0"
    " net.ipv4.conf.default.rp_filter=0 net.ipv4.conf.all.send_redirects=0"
    " net.ipv4.conf.default.send_redirects=0"
)


def _sh(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def create_hub() -> None:
    SILENT.mkdir()
    # A Service's address needs some route, so that the filter can refuse a connection to it.
    _sh(f"""
        {ROUTER}
        ip link set lo up
        ip address add {ADDRESS}/32 dev lo
        ip link add nowhere up type bridge
        ip route add {SERVICES} dev nowhere
    """)


def pod_address(node_number: int, count: int) -> str:
    """Return the IP address of the cluster's `count`-th pod, on a node. No address is reused."""
    return f"10.{200 + node_number}.{count // 250}.{count % 250 + 1}"


def add_node(node: str, number: int) -> None:
    # Table 1 has the routes to the node's pods. A deleted pod's address does not answer at all.
    _sh(f"""
        ip netns add {node}
        ip netns exec {node} {ROUTER}
        ip link add {node} up type veth peer name hub netns {node}
        ip address add {ADDRESS}/32 dev {node}
        ip route add 10.{200 + number}.0.0/16 via 10.9.1.{number} dev {node} onlink
        ip -netns {node} -batch - <<END
            link set lo up
            link set hub up
            address add 10.9.1.{number}/32 dev hub
            route add default via {ADDRESS} dev hub onlink
            route add blackhole default table 1
            rule add iif hub table 1
END
    """)


def add_pod(node: str, name: str, address: str) -> None:
    """Create a pod's network namespace `name`, and link it to its node."""
    _sh(f"""
        ip netns add {name}
        ip -netns {node} -batch - <<END
            link add {name} up type veth peer name eth0 netns {name}
            address add {GATEWAY}/32 dev {name}
            route add {address} dev {name} table 1
END
        ip -netns {name} -batch - <<END
            link set lo up
            link set eth0 up
            address add {address}/32 dev eth0
            route add default via {GATEWAY} dev eth0 onlink
END
    """)


def remove_pod(node: str, name: str) -> None:
    _sh(f"ip -netns {node} link delete {name}; ip netns delete {name}")


def silence(node: str) -> None:
    (SILENT / node).touch()
    _sh(f"ip netns exec {node} sysctl -qw net.ipv4.ip_forward=0")


def revive(node: str) -> None:
    _sh(f"ip netns exec {node} sysctl -qw net.ipv4.ip_forward=1")
    (SILENT / node).unlink()


def is_silent(node: str) -> bool:
    return (SILENT / node).exists()


def replace_rules(table: str, rules: list[str]) -> None:
    """Atomically replace an iptables table.

    Use iptables-legacy: small kernels lack nftables' NAT.
    """
    text = "\n".join([f"*{table}", *rules, "COMMIT", ""])
    subprocess.run(["iptables-legacy-restore", "--wait"], input=text, text=True, check=True)
