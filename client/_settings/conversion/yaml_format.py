"""Parses and writes YAML with PyYAML's safe loader and dumper.

Parsing also rejects duplicate keys, aliases that expand too much ("billion laughs"), and tags such
as `!!binary`, whose values the conversion to classes would misread.
"""

from typing import Any

from coord.base.host.installer import install_command
from coord.base.lazy import json, yaml
from coord.base.text.textfile import decoded
from coord.client._settings.conversion.formats import to_json
from coord.client._settings.conversion.yaml_typing import PREFIX, Convert, Misread, retagged

GROWTH_MAX = 1_000_000
"""How many characters expanding aliases may add. Each node counts as its length plus 10."""

DIGITS_MAX = 4300
"""The longest number, as in Python's `int`. PyYAML parses base 60 (1:2:3) in quadratic time."""

_REFUSED = ("binary", "omap", "pairs", "set")


class NoYaml(ValueError):  # noqa: N818  (says what is missing)
    """PyYAML is not installed."""


def _require_pyyaml() -> None:
    try:
        yaml.SafeLoader  # noqa: B018  (imports it)
    except ImportError:
        raise NoYaml(
            f"YAML needs the package PyYAML, which this program lacks: {install_command('PyYAML')}"
        ) from None


def from_yaml(data: bytes, cls: Any = Any, convert: Convert | None = None) -> Any:
    """Parse one YAML document for a reader of `cls`; raise ValueError if it is invalid."""
    _require_pyyaml()
    try:
        loader: Any = yaml.SafeLoader(decoded(data))
        if not loader.check_node():
            return None
        node = loader.get_node()
        if loader.check_node():
            raise Misread(
                "this is a multi-document YAML file, but a reader takes a single document: remove"
                f" the second document in {_line(loader.peek_event())}, or give it its own file"
            )
        _NodeChecker().size_of(node)
        node = retagged(node, [cls], convert)
        _refuse_duplicates(loader, node)
        return loader.construct_document(node)
    except yaml.MarkedYAMLError as error:
        place = f" in line {error.problem_mark.line + 1}" if error.problem_mark else ""
        raise ValueError(", ".join(filter(None, (error.context, error.problem))) + place) from None
    except (yaml.YAMLError, LookupError, AttributeError, TypeError, OverflowError) as error:
        raise ValueError(f"a character or a value is invalid: {error}") from None


def is_empty_yaml(data: bytes) -> bool:
    """Return whether a document has only white space, comments and the marks `---` and `...`."""
    try:
        lines = decoded(data).splitlines()
    except ValueError:
        return False
    return all(each.partition("#")[0].strip() in ("", "---", "...") for each in lines)


def to_yaml(raw: Any) -> bytes:
    """Serialize to YAML; raise ValueError for a value that JSON cannot represent."""
    _require_pyyaml()
    return yaml.safe_dump(json.loads(to_json(raw)), sort_keys=False).encode()


class _NodeChecker:
    """Checks the nodes of a document before the loader expands its aliases and merges."""

    def __init__(self) -> None:
        self._sizes: dict[yaml.Node, int] = {}
        self._growth = 0

    def size_of(self, node: yaml.Node) -> int:
        if node in self._sizes:
            self._growth += self._sizes[node]
            if self._growth > GROWTH_MAX:
                raise ValueError(
                    f"the aliases contain themselves, or add more than {GROWTH_MAX:,} characters"
                    f" to the text: use fewer aliases of the value in {_line(node)}"
                )
            return self._sizes[node]
        self._sizes[node] = GROWTH_MAX + 1  # so that a recursive alias exceeds the limit
        kind = node.tag.removeprefix(PREFIX)
        if kind in _REFUSED:
            raise ValueError(f"the tag !!{kind} in {_line(node)} is not supported: remove it")
        if isinstance(node, yaml.ScalarNode):
            size = len(node.value)
            if kind in ("int", "float") and size > DIGITS_MAX:
                raise ValueError(f"the number in {_line(node)} is too long: put it in quotes")
        elif isinstance(node, yaml.MappingNode):
            size = sum(self.size_of(key) + self.size_of(value) for key, value in node.value)
        else:
            size = sum(map(self.size_of, node.value))
        self._sizes[node] = size + 10
        return size + 10


def _refuse_duplicates(loader: Any, node: yaml.Node) -> None:
    if isinstance(node, yaml.SequenceNode):
        for item in node.value:
            _refuse_duplicates(loader, item)
    elif isinstance(node, yaml.MappingNode):
        seen: set[object] = set()
        for key, value in node.value:
            _refuse_duplicates(loader, value)
            if isinstance(key, yaml.ScalarNode):  # the loader refuses other keys
                is_special = key.tag in (f"{PREFIX}merge", f"{PREFIX}value")
                made = key.value if is_special else loader.construct_object(key)
                if made in seen:
                    raise ValueError(
                        f"the key {key.value:.100} in {_line(key)} is a duplicate: write each key"
                        " once, and put it in quotes if it is a text"
                    )
                seen.add(made)


def _line(node: yaml.Node) -> str:
    return f"line {node.start_mark.line + 1}"
