"""Gives these tests the options, plugins and time limits of tests/conftest.py."""

import pytest

from tests import conftest


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    """Load tests/conftest.py, which pytest does not find if only this folder is selected."""
    if not pluginmanager.is_registered(conftest):
        # pytest names a conftest by its path, so it will not register this file a second time.
        pluginmanager.register(conftest, conftest.__file__)
