"""Derives a container's user, environment and command from its pod's spec and its image."""

import re
from pathlib import Path
from typing import NamedTuple

from tests.machines.cluster import images
from tests.machines.cluster.standin.volumes import read_keys
from tests.machines.cluster.standin.world import NotYetError, World


class Recipe(NamedTuple):
    root: Path
    is_read_only: bool
    hostname: str
    user: int
    groups: list[int]
    """The ids of the container's groups, with the primary group first."""
    directory: str
    environment: dict[str, str]
    command: list[str]


def recipe_of(world: World, pod: dict, container: dict, address: str) -> Recipe:
    if not (image := images.find(world.work, container["image"])):
        raise NotYetError("ImagePullBackOff", f'Back-off pulling image "{container["image"]}"')
    root, config = image
    security = pod["spec"].get("securityContext", {}) | container.get("securityContext", {})
    user, group, home = _account(root, config["User"], security)
    more_groups = [security.get("fsGroup", group), *security.get("supplementalGroups", [])]
    try:
        variables = _variables(world, pod, container, address)
    except KeyError as missing:
        raise NotYetError("CreateContainerConfigError", f"{missing} not found") from None
    command, arguments = (
        [_expand(word, variables) for word in container.get(key, [])] for key in ("command", "args")
    )
    if not command:
        command, arguments = config["Entrypoint"] or [], arguments or config["Cmd"] or []
    hostname = pod["spec"].get("hostname", pod["metadata"]["name"])
    of_image = dict(entry.split("=", 1) for entry in config["Env"])
    return Recipe(
        root=root,
        is_read_only=security.get("readOnlyRootFilesystem", False),
        hostname=hostname,
        user=user,
        groups=list(dict.fromkeys([group, *more_groups])),
        directory=container.get("workingDir") or config["WorkingDir"] or "/",
        environment={"HOME": home, "HOSTNAME": hostname} | of_image | variables,
        command=[*command, *arguments],
    )


def _account(root: Path, of_image: str, security: dict) -> tuple[int, int, str]:
    """Return the uid, the gid and the home folder with which a container runs."""
    user, _, group = (of_image or "0").partition(":")
    if "runAsUser" in security:
        user, group = str(security["runAsUser"]), ""
    if security.get("runAsNonRoot") and user == "0":
        message = "container has runAsNonRoot and image will run as root"
        raise NotYetError("CreateContainerConfigError", message)
    accounts = [line.split(":") for line in (root / "etc/passwd").read_text().splitlines()]
    own_group, home = next(((x[3], x[5]) for x in accounts if x[2] == user), ("0", "/"))
    return int(user), security.get("runAsGroup", int(group or own_group)), home


def _variables(world: World, pod: dict, container: dict, address: str) -> dict[str, str]:
    namespace = pod["metadata"]["namespace"]
    fields = {f"metadata.{key}": pod["metadata"][key] for key in ("name", "namespace", "uid")}
    fields |= {f"metadata.labels['{k}']": v for k, v in pod["metadata"].get("labels", {}).items()}
    fields |= {"spec.nodeName": pod["spec"]["nodeName"], "status.podIP": address}
    variables = _service_links(world, namespace) if pod["spec"]["enableServiceLinks"] else {}
    for source in container.get("envFrom", []):
        kind = "secret" if "secretRef" in source else "configMap"
        for key, value in read_keys(world, kind, namespace, source[f"{kind}Ref"]).items():
            variables[source.get("prefix", "") + key] = value.decode()
    for entry in container.get("env", []):
        if "valueFrom" not in entry:
            variables[entry["name"]] = _expand(entry.get("value", ""), variables)
            continue
        ((kind, source),) = entry["valueFrom"].items()
        if kind == "fieldRef":
            variables[entry["name"]] = fields[source["fieldPath"]]
            continue
        data = read_keys(world, kind.removesuffix("KeyRef"), namespace, source)
        if source["key"] in data or not source.get("optional"):
            variables[entry["name"]] = data[source["key"]].decode()
    return variables


def _service_links(world: World, namespace: str) -> dict[str, str]:
    """Return the variables that Kubernetes sets for a namespace's Services with a cluster IP.

    Those of the Service `coord` begin with COORD_, like coord's own settings.
    """
    links = {}
    for service in world.services.all():
        host, ports = service["spec"].get("clusterIP", "None"), service["spec"].get("ports")
        if service["metadata"]["namespace"] != namespace or host == "None":
            continue
        first = ports[0]["port"]
        own = {"SERVICE_HOST": host, "SERVICE_PORT": first, "PORT": f"tcp://{host}:{first}"}
        for port in ports:
            number, link = port["port"], f"PORT_{port['port']}_TCP"
            own |= {link: f"tcp://{host}:{number}", f"{link}_PROTO": "tcp"}
            own |= {f"{link}_PORT": number, f"{link}_ADDR": host}
            if "name" in port:
                own[f"SERVICE_PORT_{port['name']}"] = number
        for key, value in own.items():
            links[f"{service['metadata']['name']}_{key}".upper().replace("-", "_")] = str(value)
    return links


def _expand(text: str, variables: dict[str, str]) -> str:
    """Replace $(NAME) if the variable exists, and $$ by $."""
    return re.sub(
        r"\$\$|\$\(([^)]*)\)",
        lambda found: "$" if found[0] == "$$" else variables.get(found[1], found[0]),
        text,
    )
