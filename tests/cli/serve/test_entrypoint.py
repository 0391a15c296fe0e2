"""The health check of the container image that replaces a ZooKeeper image."""

import logging
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from coord.cli.serve import entrypoint
from coord.status.four_letter_words import NOT_SERVING


@pytest.mark.parametrize(
    ("is_behind", "status", "line"),
    [(1, 0, "Mode: behind"), (0, 1, "Error contacting service. It is probably not running.")],
)
def test_a_replica_that_does_not_serve_passes_only_while_it_is_behind(
    tmp_path, monkeypatch, capsys, is_behind, status, line
):
    answers = {
        b"srvr": NOT_SERVING,
        b"tell": f"zk_coord_serving\t0\nzk_coord_behind\t{is_behind}\n",
    }

    def answer(listener):
        for _ in answers:
            with listener.accept()[0] as link:
                link.sendall(answers[link.recv(4)].encode())

    file = tmp_path / "coord.toml"
    monkeypatch.setattr(entrypoint, "OWN_FILE", file)
    monkeypatch.setattr(logging, "disable", lambda _level: None)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(30)
        own = f'{{id = 1, peer = "127.0.0.1:1", client = "127.0.0.1:{listener.getsockname()[1]}"}}'
        file.write_text(f'id = 1\ndata_dir = "{tmp_path}/data"\nreplicas = [{own}]\n')
        pool.submit(answer, listener)
        assert entrypoint._status() == status
    assert capsys.readouterr().out == f"{line}\n"
