"""Services with a cluster IP, by rules like those of kube-proxy's mode `iptables`."""

from tests.machines.cluster.standin.network import SERVICES, replace_rules
from tests.machines.cluster.standin.world import World

LAG_S = 1
"""The delay between a change of a Service or its endpoints and the update of the rules."""


def route_services(world: World) -> None:
    translations, refusals, all_pods = [], [], set()
    for service in world.services.all():
        address = service["spec"].get("clusterIP", "None")
        for port in service["spec"].get("ports", []) if address != "None" else []:
            match = f"-d {address} -p {port['protocol'].lower()} --dport {port['port']}"
            targets = _targets(world, service, port.get("name", ""))
            for index, (pod, number) in enumerate(targets):
                chance = f"-m statistic --mode random --probability {1 / (len(targets) - index)}"
                translations.append(f"-A PREROUTING {match} {chance} -j DNAT --to {pod}:{number}")
                all_pods.add(pod)
            if not targets:
                refusals.append(f"-A FORWARD {match} -j REJECT")
    # A pod that reaches itself through a Service must send its answer back through the hub.
    hairpins = [f"-A POSTROUTING -s {pod} -d {pod} -j MASQUERADE" for pod in all_pods]
    replace_rules("nat", [*translations, *hairpins])
    invalid = "-A FORWARD -m conntrack --ctstate INVALID -j DROP"
    replace_rules("filter", [invalid, *refusals, f"-A FORWARD -d {SERVICES} -j DROP"])


def _targets(world: World, service: dict, port_name: str) -> list[tuple[str, int]]:
    """Return a Service port's ready endpoints, or else the terminating ones that still serve."""
    endpoints = [
        (endpoint, port["port"])
        for part in world.slices.all()
        if _belongs(part["metadata"], service["metadata"])
        for port in part.get("ports") or []
        if port.get("name", "") == port_name
        for endpoint in part.get("endpoints") or []
    ]
    ready, serving = (
        [(each["addresses"][0], port) for each, port in endpoints if each["conditions"].get(state)]
        for state in ("ready", "serving")
    )
    return ready or serving


def _belongs(part: dict, service: dict) -> bool:
    owner = part.get("labels", {}).get("kubernetes.io/service-name")
    return (part["namespace"], owner) == (service["namespace"], service["name"])
