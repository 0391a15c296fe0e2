"""Under closed access, a diff hides values in redirected output, unless given `--show-values`."""

import io
from contextlib import redirect_stdout, suppress

import pytest

from coord.cli.main import main
from coord.client import blocking
from tests.ensemble.security.teams import closed_ensemble, operate


class Screen(io.TextIOWrapper):
    def isatty(self):
        return True


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """Yield the environment of a team that has overwritten a secret stored in /shop/db."""
    with closed_ensemble(tmp_path_factory.mktemp("closed"), history=True) as ensemble:
        auth = f"digest:shop:{operate(ensemble.hosts, 'user', 'add', 'shop', '--write', '/shop')}"
        with blocking.connect(ensemble.hosts, auth=[auth]) as zk:
            zk.put("/shop/db", b"hunter1")
            zk.put("/shop/db", b"hunter2")
        yield {"COORD_HOSTS": ensemble.hosts, "COORD_AUTH": auth}


def printed(words, stream_type=io.TextIOWrapper):
    stream = stream_type(io.BytesIO(), "utf-8", write_through=True)
    with redirect_stdout(stream), suppress(SystemExit):
        main(words.split(), prog_name="coord")
    return stream.buffer.getvalue().decode()


@pytest.mark.parametrize(
    "command",
    [
        "config diff . /shop",
        "config apply . /shop --dry-run",
        "config fetch . /shop --dry-run",
        "history revert /shop/db --to 0 --dry-run",
        "history revert /shop --recursive --dry-run",
    ],
)
def test_diffs_hide_values_in_redirected_output_unless_requested(
    shop, tmp_path, monkeypatch, capsys, command
):
    for name, value in shop.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "db").write_text("hunter3")
    logged = printed(command)
    assert "@ values hidden" in logged
    assert "hunter" not in logged
    assert "hidden because closed access" in capsys.readouterr().err
    assert "hunter2" in printed(f"{command} --show-values")
    assert "hunter2" in printed(command, Screen)
    assert "hidden" not in capsys.readouterr().err
