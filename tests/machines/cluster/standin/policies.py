"""The ingress rules of NetworkPolicies, for new connections between pods."""

from tests.machines.cluster.standin.network import replace_rules
from tests.machines.cluster.standin.world import World


def enforce_policies(world: World) -> None:
    pods = [pod for pod in world.pods.all() if "podIP" in pod["status"]]
    rules = ["-A FORWARD -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT"]
    for pod in pods:
        policies = [each["spec"] for each in world.policies.all() if _isolates(each, pod)]
        to_pod = f"-A FORWARD -d {pod['status']['podIP']}"
        rules += [
            f"{to_pod} -s {source} {port} -j ACCEPT"
            for policy in policies
            for rule in policy.get("ingress", [])
            for source in _sources(world, rule, pod["metadata"]["namespace"], pods)
            for port in _ports(rule, pod)
        ]
        if policies:
            rules += [f"{to_pod} -s {pod['status']['podIP']} -j ACCEPT", f"{to_pod} -j DROP"]
    replace_rules("mangle", rules)


def _isolates(policy: dict, pod: dict) -> bool:
    return (
        policy["metadata"]["namespace"] == pod["metadata"]["namespace"]
        and "Ingress" in policy["spec"]["policyTypes"]
        and _selects(policy["spec"].get("podSelector", {}), pod)
    )


def _sources(world: World, rule: dict, namespace: str, pods: list[dict]) -> list[str]:
    if not rule.get("from"):
        return ["0.0.0.0/0"]
    sources = []
    for peer in rule["from"]:
        if "ipBlock" in peer:
            sources.append(peer["ipBlock"]["cidr"])
            continue
        namespaces = [namespace]
        if "namespaceSelector" in peer:
            chosen = [x for x in world.namespaces.all() if _selects(peer["namespaceSelector"], x)]
            namespaces = [each["metadata"]["name"] for each in chosen]
        sources += [
            pod["status"]["podIP"]
            for pod in pods
            if pod["metadata"]["namespace"] in namespaces
            and _selects(peer.get("podSelector", {}), pod)
        ]
    return sources


def _ports(rule: dict, pod: dict) -> list[str]:
    if not rule.get("ports"):
        return [""]
    listed = pod["spec"]["containers"][0].get("ports", [])
    named = {each.get("name"): each["containerPort"] for each in listed}
    matches = []
    for port in rule["ports"]:
        first = named.get(port["port"], port["port"]) if "port" in port else 0
        if isinstance(first, int):  # else the pod has no port of this name
            last = port.get("endPort", first or 65535)
            matches.append(f"-p {port['protocol'].lower()} --dport {first}:{last}")
    return matches


def _selects(selector: dict, item: dict) -> bool:
    labels = item["metadata"].get("labels", {})
    for term in selector.get("matchExpressions", []):
        is_among = labels.get(term["key"]) in term.get("values", [])
        exists = term["key"] in labels
        holds = {"In": is_among, "NotIn": not is_among, "Exists": exists}
        if not holds.get(term["operator"], not exists):
            return False
    return selector.get("matchLabels", {}).items() <= labels.items()
