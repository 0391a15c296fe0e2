"""Takes commands from the pages of the operating manual."""

import re

from tests.support.pages import example, page

STEP_INDENT = re.compile(r"(?m)^ {3}(?! )")


def block(page_name, name):
    """Return a named example, which may be indented as a part of a numbered step."""
    return example(STEP_INDENT.sub("", page(f"operating/{page_name}")), name)


def line(page_name, name, words):
    """Return the one line of a named example that has these words."""
    [found] = [each for each in block(page_name, name).splitlines() if words in each]
    return found


def inline(page_name, words):
    return re.search(f"`({re.escape(words)}[^`]*)`", page(f"operating/{page_name}"))[1]
