"""Takes commands from the pages of the operating manual."""

import re
from textwrap import dedent

from tests.support.pages import page


def block(name, words):
    """Return the first block of code with these words on a page of the operating manual."""
    found = re.findall(r"(?ms)^ *```\w*\n(.*?)^ *```$", page(f"operating/{name}"))
    return dedent(next(each for each in found if words in each))


def line(name, words):
    return next(each for each in block(name, words).splitlines() if words in each)


def inline(name, words):
    return re.search(f"`({re.escape(words)}[^`]*)`", page(f"operating/{name}"))[1]
