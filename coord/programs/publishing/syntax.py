"""Finds YAML and TOML files that do not parse.

Such a file is still published, because it may be a template. A parser's message can quote a
password, so a warning names only the file and the line.
"""

import re
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from coord.base.host.installer import install_command
from coord.base.lazy import yaml
from coord.base.text.difference import first_few
from coord.base.text.textfile import decoded

FORMATS: Final = {".yaml": "YAML", ".yml": "YAML", ".toml": "TOML"}


def syntax_warnings(files: Mapping[Path, bytes]) -> list[str]:
    """Return a warning for each file that does not parse. Each has a suffix of `FORMATS`."""
    warnings = []
    unchecked = []
    for file, data in files.items():
        name = FORMATS[file.suffix.lower()]
        try:
            line = _wrong_line(name, data)
        except ImportError:
            unchecked.append(str(file))
            continue
        if line is not None:
            warnings.append(
                f"{file} is not valid {name} in line {line}, so its readers may refuse it. Correct"
                " it, or add --no-check to end this warning"
            )
    if unchecked:
        warnings.append(
            f"the syntax of {first_few(unchecked)} was not checked, because PyYAML is missing: run"
            f" {install_command('PyYAML')}, or add --no-check to end this warning"
        )
    return warnings


def _wrong_line(format_name: str, data: bytes) -> int | None:
    try:
        text = decoded(data)
    except ValueError:
        return data.decode(errors="replace").partition("\ufffd")[0].count("\n") + 1
    try:
        return _wrong_yaml_line(text) if format_name == "YAML" else _wrong_toml_line(text)
    except RecursionError, ValueError, OverflowError:
        # The parsers give no line number for too deep nesting or a huge number, so report line 1.
        return 1


def _wrong_toml_line(text: str) -> int | None:
    try:
        tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        place = re.search(r"\(at line (\d+), column \d+\)$", str(error))
        return int(place[1]) if place else _last_line(text)
    return None


def _wrong_yaml_line(text: str) -> int | None:
    """Return the line of a YAML error, or None if the text is valid.

    Multiple documents and unknown tags are valid, because readers such as Spring understand them.
    """
    try:
        return min(_duplicate_lines([*yaml.compose_all(text, yaml.SafeLoader)]), default=None)
    except yaml.reader.ReaderError as error:
        return text.count("\n", 0, error.position) + 1
    except yaml.MarkedYAMLError as error:
        return min(error.problem_mark.line + 1 if error.problem_mark else 1, _last_line(text))


def _duplicate_lines(waiting: list[yaml.Node]) -> Iterator[int]:
    """Yield the lines of repeated keys, which YAML forbids but PyYAML overlooks."""
    visited = set()  # YAML aliases can lead to the same node twice, or form a cycle
    while waiting:
        node = waiting.pop()
        if node in visited:
            continue
        visited.add(node)
        if isinstance(node, yaml.SequenceNode):
            waiting += node.value
        elif isinstance(node, yaml.MappingNode):
            keys = set()
            for key, value in node.value:
                waiting.append(value)
                if isinstance(key, yaml.ScalarNode):
                    if (key.tag, key.value) in keys:
                        yield key.start_mark.line + 1
                    keys.add((key.tag, key.value))


def _last_line(text: str) -> int:
    return text.rstrip().count("\n") + 1
