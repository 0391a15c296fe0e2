"""How the example commands that `coord dev` prints name the program and the servers.

The aim is that they also work in another terminal.
"""

import sys

import pytest

from coord.base.wire.address import Address
from coord.cli.serve.dev_hints import uses

USUAL = [Address("127.0.0.1", port) for port in (2181, 2182, 2183)]


@pytest.mark.parametrize(
    ("clients", "variables", "start"),
    [
        (USUAL, {}, "coord lock /"),
        (USUAL[:1], {}, "coord lock --hosts 127.0.0.1:2181 /"),
        ([Address("::1", 2181)], {}, "coord lock --hosts '[::1]:2181' /"),
        (USUAL, {"COORD_HOSTS": "production:2181"}, "coord lock --hosts 127.0.0.1:2181 /"),
        (USUAL, {"PATH": ""}, "~/'my bin/coord' lock /"),
        (USUAL, {"VIRTUAL_ENV": "only in this terminal"}, "~/'my bin/coord' lock /"),
    ],
)
def test_a_line_names_what_another_terminal_would_not_find(
    tmp_path, monkeypatch, clients, variables, start
):
    script = tmp_path / "my bin" / "coord"
    script.parent.mkdir()
    script.touch(0o755)
    monkeypatch.setattr(sys, "argv", [str(script)])
    for name in ("COORD_HOSTS", "VIRTUAL_ENV", "CONDA_PREFIX"):
        monkeypatch.delenv(name, raising=False)
    for name, value in ({"HOME": tmp_path, "PATH": script.parent} | variables).items():
        monkeypatch.setenv(name, str(value))
    assert uses(clients)[0].startswith(start)
