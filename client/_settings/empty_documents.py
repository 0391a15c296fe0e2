"""Decides what a document without values means. A failed pipeline publishes such documents.

1. A document is *emptied* if it has no bytes, only white space, or only YAML's `---` and `...`.
   It never replaces settings that a reader has.
2. A comment asks for the declared defaults: the field's, or else those of the field's class.
   Without such defaults, the document counts as emptied. So does YAML in the configuration's own
   znode, whose comments give no object.
3. TOML cannot spell `{}`. The comment that `zk.typed` writes for it is a value.
4. For a field that may be None, YAML with only comments or `---` is that None.
5. A znode without bytes and without a format's suffix may be a folder whose last file was deleted.
   It counts as emptied only for a reader whose settings came from that znode's own data.
6. A reader without settings starts only on a *placeholder*: an emptied document that nobody has
   written since its creation. It then warns.

JSON needs no rule, because its parser refuses all of these. `allow_empty` turns the rules off.
"""

from collections.abc import Mapping
from enum import Enum, auto
from types import NoneType
from typing import Any

from coord.base.text.textfile import decoded
from coord.client._base.znodes import Stat, Znode
from coord.client._settings.conversion.codec import TOML, YAML, Codec
from coord.client._settings.conversion.field_types import alternatives, has_fields
from coord.client._settings.conversion.formats import EMPTY_TOML, is_blank
from coord.client._settings.conversion.yaml_format import is_empty_yaml


class Meaning(Enum):
    """What a document tells its reader."""

    VALUE = auto()
    DEFAULTS = auto()
    EMPTIED = auto()
    FOLDER_OR_EMPTIED = auto()


def format_of(codec: Codec) -> str:
    """Return "toml" or "yaml" for a codec with that parser, and "" for any other."""
    loads = getattr(codec, "loads", None)  # a program's own codec may lack it
    return "toml" if loads is TOML.loads else "yaml" if loads is YAML.loads else ""


def is_emptied_znode(codec: Codec, data: bytes, cls: Any) -> bool:
    """Whether a configuration's own znode has emptied TOML or YAML."""
    form = format_of(codec)
    if form == "yaml":
        return is_empty_yaml(data)
    return meaning_of_file(form, data, cls, has_default=False) is Meaning.EMPTIED


def is_emptied_file(suffix: str, data: bytes) -> bool:
    """Whether a file whose name gives its format is emptied by rule 1, whatever its field."""
    is_yaml = suffix in ("yaml", "yml")
    return is_blank(data) or (is_yaml and is_empty_yaml(data) and "#" not in decoded(data))


def meaning_of_file(form: str, data: bytes, cls: Any, *, has_default: bool) -> Meaning:
    """Return what a file means for a field of the type `cls`, which is not read as text or bytes.

    form: "toml", "yaml", or "" if the format is another or unknown.
    has_default: whether the field declares a default.
    """
    if data and not _lacks_values(form, data):
        return Meaning.VALUE
    kinds = alternatives(cls)
    if data and NoneType in kinds:  # rule 4
        return Meaning.EMPTIED if is_blank(data) else Meaning.VALUE
    if not form:  # rule 5
        return Meaning.FOLDER_OR_EMPTIED
    if "#" in decoded(data) and (has_default or any(map(has_fields, kinds))):  # rule 2
        return Meaning.DEFAULTS
    return Meaning.EMPTIED


def _lacks_values(form: str, data: bytes) -> bool:
    if not form or not is_empty_yaml(data):
        return False
    if form == "yaml":
        return True
    text = decoded(data).strip()
    has_marks = any(line.partition("#")[0].strip() for line in text.splitlines())
    return not has_marks and text != EMPTY_TOML  # rule 3


def lost_settings(empty: Mapping[str, Meaning], filled: Mapping[str, bool]) -> list[str]:
    """Return the paths at which the empty documents of a release would replace settings.

    filled: the paths that gave those settings, and whether each had data of its own.
    """
    return [
        path
        for path in sorted(empty.keys() & filled.keys())
        if empty[path] is Meaning.EMPTIED or filled[path]
    ]


def overwritten(empty: Mapping[str, Meaning], znodes: Mapping[str, Znode]) -> list[str]:
    """Return the paths of the empty documents of a release that are no placeholders (rule 6)."""

    def is_overwritten(path: str) -> bool:
        if path == "/":  # then every file is empty
            return any(e.stat.version and not _only_grew(e.stat) for e in znodes.values())
        stat = znodes[path].stat
        if empty[path] is Meaning.FOLDER_OR_EMPTIED:
            return stat.mzxid > stat.pzxid  # otherwise the loss of a child has come last
        return stat.version != 0

    return sorted(filter(is_overwritten, empty))


def _only_grew(stat: Stat) -> bool:
    """`coord config apply` rewrites a folder's data in the transaction that adds a file to it."""
    return stat.mzxid == stat.pzxid and stat.cversion == stat.num_children
