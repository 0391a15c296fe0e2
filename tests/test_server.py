"""A server that is built from its configuration, and does not listen."""

import pytest

from coord.server import Server
from coord.status.four_letter_words import refusal
from coord.storage.storage import Storage
from coord.tasks.service_manager import ServiceManager
from tests.storage.test_backups import config


@pytest.mark.parametrize(
    ("listed", "refused"), [(["ruok"], {"envi"}), (["envi"], {"ruok"}), (["*"], set())]
)
async def test_tell_and_isro_are_answered_whichever_words_are_listed(tmp_path, listed, refused):
    settings = config(tmp_path, four_letter_words=listed)
    storage = Storage.open(settings.data_dir, settings.id)
    server = Server(settings, storage, ServiceManager({}))
    try:
        words = ("tell", "isro", "ruok", "envi")
        assert {word for word in words if server.answer_command(word) == refusal(word)} == refused
    finally:
        server._stop()
        storage.close()
