"""The names of the client's loggers."""

import re

from tests.support.pages import ROOT, page


def test_every_logger_of_the_library_is_below_coord_client_and_in_the_manual():
    manual = page("reference/telemetry")
    for path in (ROOT / "client").rglob("*.py"):
        for name in re.findall(r"(?:_log|LOG) = .*getLogger\((.*?)\)", path.read_text()):
            found = re.fullmatch(r'"(coord\.client)(?:\.(\w+)[\w.]*)?"', name)
            assert found, path
            assert f"`{found[2] or found[1]}`" in manual, path
