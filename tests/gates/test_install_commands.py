"""No command or requirement that coord shows asks an index for `coord`, which may be a stranger's.

Each command is judged alone. An earlier one that installs coord is no excuse, even before `&&`: pip
replaces an installed coord with an index's if one of its dependencies cannot be had.
"""

import ast
import re

import pytest

from coord.base.host.installer import install_command
from tests.support.pages import ROOT

pytestmark = pytest.mark.short

PIP = r"pip[x\d.]*(?=.*\b(?:install|download|wheel|run|inject)\b)"
INSTALLER = rf"\b(?:{PIP}|uvx|uv\s+(?:add|pip|tool)|uv\s+run(?=.*--with))"
COMMAND = re.compile(rf"""{INSTALLER}["']?[\s,](?:(?!&&|\|\||\s#)[^;`\n])*""")
BY_NAME = r"coord(?:\[[\w, -]*\])?(?:\s*[<>=!~]=?\s*\d[^\s\"']*)?"
"""A requirement of coord that names no file, folder or repository."""
WORD_ENDS = r"""(?=[\s"'),>]|\.?$|\.\s)"""
ARGUMENT = re.compile(rf"""(?<!-package)[\s"'=]{BY_NAME}(?!\s*@){WORD_ENDS}""", re.IGNORECASE)
REQUIREMENT = re.compile(
    rf"^[ \t]*{BY_NAME}[ \t]*(?:#.*|; *\w+_\w+.*)?$", re.IGNORECASE | re.MULTILINE
)
DEPENDENCIES = re.compile(rf"""dependencies\s*=\s*\[[^=]*?["']{BY_NAME}["']""", re.IGNORECASE)


def asking_an_index(text):
    """Return the commands and requirements in any kind of text that let an index supply coord."""
    joined = text.replace("\\\n", " ")
    # In prose, a span of code may go on in the next line.
    prose = re.sub(r"(?ms)^ *```.*?^ *```", "", joined)
    spans = [span.replace("\n", " ") for span in re.findall(r"`([^`]+)`", prose) if "\n" in span]
    commands = COMMAND.findall("\n".join([joined, *spans]))
    online = [each for each in commands if "--no-index" not in each and ARGUMENT.search(each)]
    return online + REQUIREMENT.findall(joined) + DEPENDENCIES.findall(joined)


@pytest.mark.parametrize(
    "text",
    [
        "pip install --no-index --find-links wheels coord && pip install 'coord[server]'",
        "python3 -m pip install --upgrade \\\n    coord==0.16",
        "Run `uv pip install\n--python /opt/coord coord`.",
        "(umask 022 && /opt/coord/bin/pip install --upgrade coord) &&",
        "(pip install coord[server])",
        "Run pip install coord.",
        "run pip install coord, then retry",
        "uvx coord dev",
        "uv run --with coord job.py",
        "pipx install Coord  # not --no-index",
        '```dockerfile\nRUN ["pip3", "install", "coord[server]"]\n```',
        "celery>=5.4\ncoord[server] >= 0.16  # a requirements file\n",
        'dependencies = [\n    "celery",\n    "coord",\n]',
    ],
)
def test_a_bare_name_is_found(text):
    assert len(asking_an_index(text)) == 1


@pytest.mark.parametrize(
    "text",
    [
        "/opt/coord/bin/pip install '.[server]' && coord dev",
        "pip download --no-index --find-links wheels coord",
        "python3 -m pip wheel --no-deps --wheel-dir DIR .",
        '```dockerfile\nRUN pip install "$(echo wheels/coord-*.whl)[server]"\n```',
        "pip install 'coord[server] @ file:///path/to/the/clone'",
        "uv pip install --python /opt/coord --reinstall-package coord .",
        "uv run coord dev",
        "coord @ git+https://HOST/coord.git@COMMIT",
    ],
)
def test_a_file_or_a_folder_is_accepted(text):
    assert asking_an_index(text) == []


def test_no_file_of_the_manual_asks_an_index_for_coord():
    files = [ROOT / "README.md", *filter(lambda path: path.is_file(), (ROOT / "docs").rglob("*"))]
    texts = {path: path.read_text("utf-8", "replace") for path in files}
    assert sum(len(COMMAND.findall(text)) for text in texts.values()) > 15
    assert [(path, each) for path in texts for each in asking_an_index(texts[path])] == []


def strings_in(source):
    """Yield a module's strings. Adjacent literals are joined, and f-strings come as written."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.JoinedStr):
            yield ast.unparse(node)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value


def sources_with(pattern):
    files = (
        path for top in ("coord", "client", "benchmarks") for path in (ROOT / top).rglob("*.py")
    )
    return filter(re.compile(pattern).search, (path.read_text("utf-8") for path in files))


def test_no_message_asks_an_index_for_coord():
    strings = (text for source in sources_with(r"\b(?:pip|uv)") for text in strings_in(source))
    written = [*filter(COMMAND.search, strings)]
    call = r"""install_command\(["'](.*?)["']\)"""
    composed = [*map(install_command, re.findall(call, "".join(sources_with(call))))]
    assert written
    assert composed
    assert [each for text in written + composed for each in asking_an_index(text)] == []
