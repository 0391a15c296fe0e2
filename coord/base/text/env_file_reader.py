"""Reads the file of COORD_ENV_FILE, such as super.env, and joins it with the environment.

1. The addresses, the authority and the login come from the file or from variables, never from both.
   If the file won, `COORD_HOSTS=localhost pytest` would reach production. If variables won, a shell
   that has sourced super.env would act as the super user. For other settings a variable wins.
2. A process reads the file once, so it may then change its folder or its user, and fork.
3. The file may have other programs' lines too. But a line that seems to be meant for coord is never
   skipped: a client without its COORD_TLS_CA would send the password in clear.
4. No message shows a value.
"""

import os
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, quote, unquote_plus

from coord.base.text.env_file import ENV_FILE, env_file_in
from coord.base.text.textfile import read_text

_PATHS: Final = ("COORD_TLS_CA", "COORD_TLS_CERTIFICATE", "COORD_TLS_KEY")
_TOGETHER: Final = ("COORD_HOSTS", "COORD_AUTH", "COORD_TLS", "COORD_TLS_CHECK_HOSTNAME", *_PATHS)
_START: Final = r"[\s\ufeff]*(?:export\s+)?(COORD_\w+)\s*="
"""Files that were joined may have a byte order mark before any line."""
_MISWRITTEN: Final = (
    r"^\W*COORD_|setenv\s+COORD_|(?<![\w${])(COORD_\w+|(?i:coord_(hosts|auth|tls\w*)))\W?\s*[=:]"
)
_COMMENT: Final = r"\s#.*"
_QUOTED_PART: Final = r"""'([^']*)'|"((?:[^"\\]|\\.)*)"|\\(')"""
_STRAY_QUOTES: Final = r"""^['"\u2018\u201c\u201e]|:(['"]).*\1$"""
_EXPANSION: Final = r"(?<!\\)\$[({]|(^|:)\$[A-Z_][A-Z0-9_]*$"
_PATH_IN_URL: Final = r"([?&]tls_(?:ca|certificate|key)=)([^&]+)"


class _Variables(NamedTuple):
    written: dict[str, str]
    usable: dict[str, str]
    """The same, but usable in any working directory, and with other addresses."""


_read: dict[str, _Variables] = {}
"""The files that this process has read, by their names in COORD_ENV_FILE."""


def is_read(name: str) -> bool:
    """Whether this process has read the file."""
    return name in _read


def with_env_file(
    environ: Mapping[str, str], meaning: Callable[[str, str], object]
) -> dict[str, str]:
    """Return the environment, with the file's variables in place of its name. Raises ValueError.

    `meaning` takes a variable's name and value. Two values agree if their meanings are equal.
    """
    name = env_file_in(environ)
    file = _read.get(name) or _read.setdefault(name, _variables_in(name))

    def agrees(key: str) -> bool:
        is_sourced = environ[key].rstrip("\r\n") == file.written.get(key)
        return is_sourced or meaning(key, environ[key]) == meaning(key, file.usable.get(key, ""))

    # An empty variable counts too: `COORD_AUTH= coord get` asks for no login.
    if disagreeing := [key for key in _TOGETHER if key in environ and not agrees(key)]:
        raise ValueError(
            f"{name} and the environment disagree, so neither is used: run `unset"
            f" {' '.join(disagreeing)}`, or `unset {ENV_FILE}`"
        )
    kept = {key: text for key, text in environ.items() if key not in (ENV_FILE, *_TOGETHER)}
    return kept | {key: text for key, text in file.usable.items() if not kept.get(key)}


def _variables_in(name: str) -> _Variables:
    if re.search(r"COORD_\w+\s*=", name):
        raise ValueError("this variable holds a file's text: set it to the file's name")
    path = Path(os.path.expanduser(name))
    try:
        written = _parsed(read_text(path))
        folder = path.absolute().parent
    except OSError as error:
        raise ValueError(
            f"cannot read {path}: {error.strerror}; check the name and the file's permissions"
        ) from None
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from None
    if not written.get("COORD_HOSTS", "").strip():
        raise ValueError(f"{path} has no line for COORD_HOSTS: name a file such as super.env")
    usable = written | _with_full_paths(written, folder)
    return _Variables(written, usable | _access_in_url(usable["COORD_HOSTS"]))


def _parsed(text: str) -> dict[str, str]:
    """Return the COORD_ variables. As in a shell, the last line for a variable counts."""
    found = {}
    for number, line in enumerate(text.split("\n"), 1):
        try:
            if start := re.match(_START, line):
                found[start[1]] = _value(line[start.end() :], is_path=start[1] in _PATHS)
            else:
                _refuse_miswritten(line)
        except ValueError as error:
            raise ValueError(f"line {number} {error}") from None
    found.pop(ENV_FILE, None)
    return found


def _refuse_miswritten(line: str) -> None:
    is_comment = line.lstrip("\ufeff \t").startswith(("#", ";", "//"))
    if not is_comment and re.search(_MISWRITTEN, re.sub(_COMMENT, "", line)):
        raise ValueError("must have the form COORD_NAME=VALUE")


def _value(text: str, *, is_path: bool) -> str:
    """Return the value behind a "=". The client expands the variables in a path, and no others."""
    if quoted := re.fullmatch(rf"\s*((?:{_QUOTED_PART})+)[\s;]*(#.*)?", text):
        parts = re.findall(_QUOTED_PART, quoted[1])
        expandable = [double for _single, double, _escaped in parts]
        value = "".join(
            single + re.sub(r'\\([\\"$`])', r"\1", double) + escaped
            for single, double, escaped in parts
        )
    else:
        value = re.sub(_COMMENT, "", text).strip()
        expandable = [value]
        if re.search(r"COORD_\w+\s*=", value):
            raise ValueError("has several variables: give each its own line")
        if re.search(_STRAY_QUOTES, value):
            raise ValueError("must have straight quotes around its whole value, or none")
    if not is_path and any(re.search(_EXPANSION, each) for each in expandable):
        raise ValueError("needs a shell for its `$`: write the value itself, in single quotes")
    return value


def _with_full_paths(written: Mapping[str, str], folder: Path) -> dict[str, str]:
    """Return the variables that may name TLS files, with paths that count from `folder`."""

    def full(path: str) -> str:
        # The client expands `~` and `$NAME` later.
        is_expanded = path.startswith(("~", "$"))
        return path if is_expanded else os.path.join(str(folder).replace("$", "$$"), path)

    def in_url(setting: re.Match[str]) -> str:
        return setting[1] + quote(full(unquote_plus(setting[2])))

    paths = {key: full(written[key]) for key in _PATHS if written.get(key)}
    return paths | {"COORD_HOSTS": re.sub(_PATH_IN_URL, in_url, written["COORD_HOSTS"])}


def _access_in_url(hosts: str) -> dict[str, str]:
    """Return the login and the TLS settings of a connection string as variables.

    --hosts replaces that string, and the password must not travel in clear then.
    """
    settings = {f"COORD_{key.upper()}": text for key, text in parse_qsl(hosts.partition("?")[2])}
    found = {key: text for key, text in settings.items() if key in _TOGETHER}
    found.pop("COORD_HOSTS", None)  # the client refuses that setting
    has_tls = hosts.strip().lower().startswith("zks:") or any("_TLS_" in key for key in found)
    return {"COORD_TLS": "true"} | found if has_tls else found
