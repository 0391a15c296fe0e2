import os
from pathlib import Path

import pytest

from coord.client import testing
from settings import Settings, config

pytest_plugins = ["coord.client.testing.pytest_plugin"]
os.environ["CELERY_BROKER_URL"] = "memory://"


@pytest.fixture(autouse=True)
def in_memory(servers, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # for a new database
    release = testing.load_config(Path(__file__).parent / "conf", Settings)
    with servers.intercept(), testing.override(config, release):
        yield
