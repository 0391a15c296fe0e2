"""Keeps `apply` and `revert` from emptying a YAML, TOML or JSON file.

A running reader refuses such a release and keeps its settings, and a new one does not start (see
`client._settings.empty_documents`). The command would report success all the same.
"""

from collections.abc import Iterable, Sequence

from coord.base.text.difference import first_few
from coord.client._base.znodes import parent_of
from coord.client._settings.empty_documents import is_emptied_file
from coord.programs.publishing.edits import ZnodeEdit

_NO_VALUES = {
    "json": "`[]`, `{}` or `null`",
    "toml": "`# no values`",
    "yaml": "`[]`, `{}` or `null`",
    "yml": "`[]`, `{}` or `null`",
}


def why_emptied(edits: Sequence[ZnodeEdit], live: Iterable[str]) -> str:
    """Return the objection if the edits empty a filled document; else "".

    live: the paths of the subtree. A znode that has children is a folder, whatever its name.
    """
    deleted = {edit.path for edit in edits if edit.after is None}
    folders = {parent_of(path) for path in {*live, *(edit.path for edit in edits)} - deleted}
    paths = [edit.path for edit in edits if edit.path not in folders and _empties(edit)]
    if not paths:
        return ""
    instead = "; ".join(dict.fromkeys(_advice(_suffix_of(path)) for path in paths))
    return (
        f"{first_few(paths)} would become empty, so running readers would keep the old settings,"
        f" and new ones would not start. Publish {instead}. Or add --allow-empty, if all readers"
        " accept an empty file"
    )


def _empties(edit: ZnodeEdit) -> bool:
    suffix = _suffix_of(edit.path)
    if edit.before is None or edit.after is None or suffix not in _NO_VALUES:
        return False
    return is_emptied_file(suffix, edit.after) and not is_emptied_file(suffix, edit.before.data)


def _advice(suffix: str) -> str:
    return f"{_NO_VALUES[suffix]} for an empty .{suffix} file"


def _suffix_of(path: str) -> str:
    return path.rpartition(".")[2].lower()
