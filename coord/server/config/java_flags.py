"""Finds the flags with which Java would run ZooKeeper, in the environment and in its scripts.

Most flags count wherever they are written. These rules hold for those that decide who is admitted:

1. Of the flags in variables that Java gets, the last one on Java's command line counts.
2. A flag that Java may or may not get, as in an `if`, counts too: clients may rely on it.
3. A flag in another variable counts only if Java gets none for its key, since a service unit may
   pass that variable. It never names a super user or allows four-letter words, and it waives
   clients' certificates only if the replica could not start otherwise. Of the flags for zkCli.sh,
   only those count without which the replica could not start. A demand for logins is never for
   zkCli.sh, which has no use for it.
4. Unless a key's value is certain, a warning names the place of its flag.
"""

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

import attrs

from coord.base.frozen import frozen
from coord.base.host.files import may_be_file
from coord.server.config.shell_script import Shell, Text, blanked, plain, uncertain
from coord.server.config.zoo_tls import X509_SUPER, can_verify_clients

JAAS: Final = "java.security.auth.login.config"
WHITELIST: Final = "4lw.commands.whitelist"
JAVAS_TLS: Final = (
    r"com\.sun\.net\.ssl\.checkRevocation|jdk\.tls\.server\.(?:protocols|cipherSuites)"
)
"""Java's own switches that narrow whom a TLS server admits."""
_NAME: Final = r"(?:zookeeper|jute|znode|fsync|readonlymode|java\.security\.auth)\.[\w.-]+"
_SUBJECT: Final = r"""\\?["'](\w+=(?:\\[^"'\n]|[^"'\\\n])+)\\?["']"""
"""A certificate's subject in quotes, which may have spaces."""
_BARE_SUBJECT: Final = r"""(?<=superUser=)(\w+=(?:\\[,+= ]|[^\s"'\\;}]| +(?=[\w(&]|- ))+)"""
"""A subject whose quotes enclose the whole flag. Cut at a space, it would name somebody else."""
_WORD: Final = r"""\\?["']?((?:\$\{[^}\s]*\}|\\[,+=]|[^\s"'\\;}])*)"""
_FLAG: Final = re.compile(
    rf"""(?<!\w)-D["']?({_NAME}|{JAVAS_TLS})(?:\\?["']?=(?:{_SUBJECT}|{_BARE_SUBJECT}|{_WORD}))?"""
)
_OF_ACCESS: Final = re.compile(
    r"ssl\.|admin\.|4lw\.|enforce\.auth\.|sessionRequire|authProvider\.|quorum\.auth\.|clientPort"
    rf"|client\.portUnification|\w+AuthenticationProvider\.(enabled|super)|{JAAS}|{JAVAS_TLS}"
)
_OF_LOGINS: Final = re.compile(r"sessionRequire|(enforce|quorum)\.auth\.|Digest\w+\.enabled")
_HARMLESS: Final = re.compile(r"Store\.(type|password)|\.hostnameVerification")
"""The keys of `_OF_ACCESS` that need no warning."""
_CLIENT_AUTH: Final = "ssl.clientAuth"
_SUPER_USERS: Final = (X509_SUPER, "DigestAuthenticationProvider.superDigest")
_DEFAULTS: Final = {_CLIENT_AUTH: "need", "DigestAuthenticationProvider.enabled": "true"}
FLAG_VARIABLES: Final = ("KAFKA_OPTS", "SERVER_JVMFLAGS", "JVMFLAGS")
"""The environment variables with JVM flags in Kafka's and ZooKeeper's start scripts. Later
variables override earlier ones."""
DEBIANS_VARIABLE: Final = "JAVA_OPTS"
_CLIENTS_VARIABLE: Final = "CLIENT_JVMFLAGS"
_FOR_CLIENTS: Final = re.compile(rf"""(?<!\S){_CLIENTS_VARIABLE}\+?=(?:"[^"]*"|'[^']*'|\S)*""")
"""An assignment inside a word, as in a here-document."""
_OF_JAVA: Final = ("JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS")
"""Java itself reads these, the last one after its command line."""
_OF_KAFKA: Final = ("KAFKA_HEAP_OPTS", "KAFKA_JVM_PERFORMANCE_OPTS", "KAFKA_JMX_OPTS", "EXTRA_ARGS")
"""Kafka's scripts and Confluent's image pass these to Java."""
_PASSED: Final = (*_OF_JAVA[:-1], *_OF_KAFKA, DEBIANS_VARIABLE, *FLAG_VARIABLES, _OF_JAVA[-1])
"""All variables that Java gets, in its order."""
_OF_OTHER_STARTERS: Final = (*_OF_KAFKA, "KAFKA_OPTS", DEBIANS_VARIABLE)
"""zkServer.sh passes none of these, and only zkServer.sh reads java.env and zookeeper-env.sh."""


@frozen
class _Flag:
    key: str
    value: str
    place: str
    text: str = attrs.field(eq=False)
    is_certain: bool = attrs.field(eq=False)


class JavaFlags:
    """The flags that count for a zoo.cfg. No script is run."""

    def __init__(
        self, folder: Path, written: Mapping[str, str], environment: Mapping[str, str] = os.environ
    ) -> None:
        """`folder` holds the zoo.cfg, and `written` are its keys, which override all flags."""
        self._shell = Shell(environment)
        self.unread: list[str] = []
        """A message for each script that exists, but cannot be read."""
        general = self._held_by((*_OF_JAVA, *_OF_KAFKA, DEBIANS_VARIABLE))
        own = self._held_by(FLAG_VARIABLES) + self._read(folder / "environment")
        if (package := folder.absolute().parent).name == "zookeeper":  # Debian's /etc/zookeeper
            general += self._read(package.parent / "default/zookeeper")
        for script in ("zookeeper-env.sh", "java.env"):
            own += self._read(folder / script, _OF_OTHER_STARTERS)
        self._passed = self._held_by(_PASSED)
        self._in_commands = _flags(self._shell.arguments)
        of_clients = self._held_by([_CLIENTS_VARIABLE])
        demands = [flag for flag in of_clients if _OF_LOGINS.match(flag.key)]
        self._for_clients = {*of_clients} - {*self._in_commands, *demands}
        uses = map(plain, [*map(self._shell.value, _PASSED), *self._shell.arguments])
        if re.search(rf"\$\{{?{_CLIENTS_VARIABLE}", " ".join(uses)):  # a function may pass it on
            own += demands
        self.doubts: dict[str, str] = {}
        """The warning for each key whose value is not certain (rule 4)."""
        self._chosen = self._choose_all(general + own, written)
        self.own = self._text_of(own)
        """The flags from ZooKeeper's variables and scripts, one in each line."""
        self.general = self._text_of(general)
        """The flags from variables that are not meant for ZooKeeper's settings."""

    def _held_by(self, names: Iterable[str]) -> list[_Flag]:
        shell = self._shell
        hidden = {*_OF_JAVA} - shell.exported
        return _flags(
            uncertain(shell.value(name)) if name in hidden else shell.value(name) for name in names
        )

    def _read(self, path: Path, doubted: tuple[str, ...] = ()) -> list[_Flag]:
        try:
            script = path.read_text(errors="replace")
        except OSError as error:
            if may_be_file(path):
                self.unread.append(
                    f"{path} cannot be read ({error.strerror}), and one of Java's flags in it may"
                    " demand a login. Let this user read the file, or move it away"
                )
            return []
        words = self._shell.read(str(path), script, doubted)
        return _flags(word for variable, word in words if variable != _CLIENTS_VARIABLE)

    def _text_of(self, flags: list[_Flag]) -> str:
        counting = (self._chosen.get(flag.key, flag) for flag in flags)
        return "\n".join(flag.text for flag in counting if flag)

    def _choose_all(
        self, found: list[_Flag], written: Mapping[str, str]
    ) -> dict[str, _Flag | None]:
        """Return the flag that counts for each key that decides who is admitted."""
        chosen: dict[str, _Flag | None] = {}
        keys = {flag.key for flag in found if _OF_ACCESS.match(flag.key)} - written.keys()
        # The choice for ssl.clientAuth comes last, because it depends on the trust store.
        for key in sorted(keys, key=lambda key: (key == _CLIENT_AUTH, key)):
            if passed := _with_key(key, self._passed):
                chosen[key] = self._choose_passed(passed)
            else:
                settings = {flag.key: flag.value for flag in chosen.values() if flag}
                chosen[key] = self._choose_stray(_with_key(key, found), {**settings, **written})
        return chosen

    def _choose_passed(self, passed: list[_Flag]) -> _Flag:
        """Choose among one key's flags in the variables that Java gets (rules 1 and 2)."""
        last = passed[-1]
        certain = [at for at, flag in enumerate(passed) if flag.is_certain]
        possible = passed[max(certain, default=0) :]
        elsewhere = _with_key(last.key, self._held_by(self._shell.assigned) + self._in_commands)
        possible += [flag for flag in elsewhere if flag not in {*passed, *self._for_clients}]
        # Debian's service passes only its own variable, so no other is sure to override that.
        possible += _with_key(last.key, self._held_by([DEBIANS_VARIABLE]))[-1:]
        rivals = [flag for flag in possible if flag.value != last.value]
        is_missing = last.key.endswith("Store.location") and not os.path.isfile(last.value)
        if rivals or is_missing or "$" in last.value or not (certain or _is_default(last)):
            self._doubt(last, rivals, is_obeyed=True)
        return last

    def _choose_stray(self, flags: list[_Flag], settings: Mapping[str, str]) -> _Flag | None:
        """Choose among one key's flags, of which Java seems to get none (rule 3)."""
        for_servers = [flag for flag in flags if flag not in self._for_clients]
        last = (for_servers or flags)[-1]
        may_be_passed = last in self._in_commands
        if last.key == _CLIENT_AUTH:
            is_obeyed = may_be_passed or not can_verify_clients(settings)
        elif last.key in _SUPER_USERS or (last.key == WHITELIST and for_servers):
            is_obeyed = may_be_passed
        elif for_servers or last.key.endswith("Store.location"):
            is_obeyed = True
        else:
            return None
        rivals = [flag for flag in for_servers if flag.value != last.value]
        if rivals or not _is_default(last):
            self._doubt(last, rivals, is_obeyed=is_obeyed)
        return last if is_obeyed else None

    def _doubt(self, flag: _Flag, rivals: list[_Flag], *, is_obeyed: bool) -> None:
        if _HARMLESS.search(flag.key):
            return
        shown = flag.text if flag.key == _CLIENT_AUTH else flag.text.partition("=")[0]  # no secret
        verdict = (
            f"coord obeys {shown}, but cannot tell whether ZooKeeper did, because it runs no script"
            if is_obeyed
            else f"coord ignores {shown}, because ZooKeeper's scripts do not pass it to the server"
        )
        places = " and in ".join(dict.fromkeys(each.place for each in rivals))
        others = f" Another value is in {places}." if rivals else ""
        self.doubts[flag.key] = (
            f"{flag.place}: {verdict}.{others} The flag decides who is admitted: write the key"
            f" {flag.key} into the zoo.cfg, with the value that you want"
        )


def _is_default(flag: _Flag) -> bool:
    return flag.value.lower() == _DEFAULTS.get(flag.key, "false")


def _with_key(key: str, flags: list[_Flag]) -> list[_Flag]:
    return [flag for flag in flags if flag.key == key]


def _flags(texts: Iterable[Text]) -> list[_Flag]:
    return [
        _Flag(
            key=found[1].removeprefix("zookeeper."),
            value="".join(found.groups("")[1:]),
            place=text[found.start()].place,
            text=found[0],
            is_certain=all(each.is_certain for each in text[found.start() : found.end()]),
        )
        for text in texts
        for found in _FLAG.finditer(plain(blanked(_FOR_CLIENTS, text)))
    ]


def flags_in(text: str) -> list[tuple[str, str]]:
    """Return the name and the value of each flag that concerns ZooKeeper, in their order."""
    found = _FLAG.findall(os.path.expandvars(text))
    return [(name, "".join(values)) for name, *values in found]
