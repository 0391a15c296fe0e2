"""Finds the flags with which Java would run ZooKeeper, in the environment and in its scripts."""

import logging
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

LOG = logging.getLogger("coord.config")
JAAS: Final = "java.security.auth.login.config"
JAVAS_TLS: Final = (
    r"com\.sun\.net\.ssl\.checkRevocation|jdk\.tls\.server\.(?:protocols|cipherSuites)"
)
"""Java's own switches that narrow whom a TLS server admits."""
_NAME: Final = r"(?:zookeeper|jute|znode|fsync|readonlymode|java\.security\.auth)\.[\w.-]+"
_SUBJECT: Final = r"""\\?["'](\w+=(?:\\[^"'\n]|[^"'\\\n])+)\\?["']"""
"""A certificate's subject in quotes, which may have spaces."""
_BARE_SUBJECT: Final = r"""(?<=superUser=)(\w+=(?:\\[,+=]|[^\s"'\\;}]| +(?=[\w(&]|- ))+)"""
"""A subject whose quotes enclose the whole flag. Cut at a space, it would name somebody else."""
_WORD: Final = r"""\\?["']?((?:\$\{[^}\s]*\}|\\[,+=]|[^\s"'\\;}])*)"""
_FLAG: Final = re.compile(
    rf"""(?<!\w)-D["']?({_NAME}|{JAVAS_TLS})(?:\\?["']?=(?:{_SUBJECT}|{_BARE_SUBJECT}|{_WORD}))?"""
)
_OF_ACCESS: Final = re.compile(
    r"zookeeper\.(ssl\.|enforce\.auth\.|sessionRequire|DigestAuthenticationProvider\.enabled)"
)
_ASSIGNMENT: Final = re.compile(
    r"""(?<![^\s;])(\w+)\+?=((?:"(?:\\.|[^"\\])*"|'[^']*'|\\.|[^\s;"'\\])*)""", re.DOTALL
)
_VARIABLE: Final = re.compile(r"\$(\w+)|\$\{(\w+)(?::?[-=]([^${}]*))?\}")
FLAG_VARIABLES: Final = ("KAFKA_OPTS", "SERVER_JVMFLAGS", "JVMFLAGS")
"""The environment variables with JVM flags in Kafka's and ZooKeeper's start scripts. Later
variables override earlier ones."""
_GENERAL_VARIABLES: Final = (
    # Java itself reads these.
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "_JAVA_OPTIONS",
    # Kafka's scripts and Confluent's image pass these to Java.
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "EXTRA_ARGS",
)
_STRONGEST_VARIABLES: Final = ("JVMFLAGS", "_JAVA_OPTIONS")
"""Java gets these last, wherever they are set."""
DEBIANS_VARIABLE: Final = "JAVA_OPTS"
_SCRIPTS: Final = ("environment", "zookeeper-env.sh", "java.env")
"""The files beside a zoo.cfg from which Debian's service and zkEnv.sh take Java's flags."""


def java_flags(folder: Path, environment: Mapping[str, str] = os.environ) -> str:
    """Return the environment and scripts that hold Java's flags. The scripts are not run."""
    texts = [environment.get(name, "") for name in FLAG_VARIABLES]
    variables = dict(environment)
    texts += (_script(folder / name, variables) for name in _SCRIPTS)
    for name in _STRONGEST_VARIABLES:
        flags = _FLAG.finditer(variables.get(name, ""))
        texts += (flag[0] for flag in flags if _OF_ACCESS.match(flag[1]))
    return "\n".join(texts)


def debians_flags(folder: Path) -> str:
    """Return the flags that Debian's service adds for a zoo.cfg in /etc/zookeeper/conf."""
    texts = [os.environ.get(DEBIANS_VARIABLE, "")]
    package = folder.absolute().parent
    if package.name == "zookeeper":
        texts.append(_script(package.parent / "default/zookeeper", dict(os.environ)))
    return "\n".join(texts)


def _script(path: Path, variables: dict[str, str]) -> str:
    """Return a script with its variables replaced, and record its assignments in `variables`."""

    def value_of(use: re.Match[str]) -> str:
        return variables.get(use[1] or use[2]) or use[3] or use[0]

    def assigned(assignment: re.Match[str]) -> str:
        name = assignment[1]
        value = _VARIABLE.sub(value_of, assignment[2])
        variables[name] = value.strip("\"'")
        return "" if name == "CLIENT_JVMFLAGS" else f"{name}={value}"

    try:
        script = path.read_text(errors="replace")
    except OSError as error:
        if os.path.isfile(path):
            LOG.warning(
                "%s cannot be read (%s), so coord ignores Java's flags in it, even one that"
                " demands a login. Let this user read the file",
                path,
                error.strerror,
            )
        return ""
    return _ASSIGNMENT.sub(assigned, re.sub(r"(?m)(^|\s)#.*", "", script))


def general_flags(environment: Mapping[str, str] = os.environ) -> str:
    """Return the variables that reach Java too, but are not meant for ZooKeeper's settings."""
    return "\n".join(environment.get(name, "") for name in _GENERAL_VARIABLES)


def flags_in(text: str) -> list[tuple[str, str]]:
    """Return the name and the value of each flag that concerns ZooKeeper, in their order."""
    found = _FLAG.findall(os.path.expandvars(text))
    return [(name, "".join(values)) for name, *values in found]
