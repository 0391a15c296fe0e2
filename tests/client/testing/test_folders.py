"""`testing.load_config` reads settings from a local folder, without servers.

It must return what a new reader would get after `coord config apply --delete` of that folder.
"""

from dataclasses import dataclass, field

import pytest

from coord import client
from coord.client.testing import load_config
from coord.programs.publishing.folder import read_layers
from coord.programs.publishing.publication import Publication
from coord.programs.publishing.subtree import SubtreeCache
from coord.programs.publishing.transactions import Headway


@dataclass
class Database:
    port: int = 5432


@dataclass
class Settings:
    rate: int = 1
    db: Database = field(default_factory=Database)


def folder_of(top, files):
    top.mkdir(exist_ok=True)
    for name, text in files.items():
        (top / name).parent.mkdir(exist_ok=True)
        (top / name).write_text(text, encoding="utf-8")
    return top


async def published(zk, folder, **options):
    publication = Publication("/app", read_layers([folder], "/app"), None, deletes=True)
    with SubtreeCache(zk) as subtrees:
        preview = await publication.preview(zk, subtrees)
        await publication.write(zk, subtrees, preview.plan, Headway(""))
    return await anext(zk.config("/app", Settings, **options))


@pytest.mark.parametrize(
    ("files", "options", "expected"),
    [
        ({"rate": "2\n", "db.toml": "port = 3"}, {}, Settings(2, Database(3))),
        ({"db/port.txt": "3", ".rate": "2"}, {}, Settings(1, Database(3))),
        ({"db": "port = 3"}, {"codec": client.TOML}, Settings(1, Database(3))),
        ({"@data": '{"rate": 2}', "rate": "3"}, {}, Settings(2)),
        ({"r%61te": "2", "db.coord-readers/web": "{}"}, {}, Settings(2)),
        ({"rate": "2", "new": "3"}, {"ignore_unknown": True}, Settings(2)),
        ({}, {"allow_empty": True}, Settings()),
    ],
)
async def test_it_returns_what_a_reader_gets(zk, tmp_path, files, options, expected):
    folder = folder_of(tmp_path, files)
    assert load_config(folder, Settings, **options) == expected
    assert await published(zk, folder, **options) == expected


@pytest.mark.parametrize(
    ("files", "problem"),
    [
        ({"db.toml": 'port = "many"'}, r"db\.toml.*port"),
        ({"@data": '{"db": {"port": "many"}}'}, r"@data.*db\.port"),
        ({"db.toml": "port ="}, r"db\.toml"),
        ({"db/port.txt": "many"}, r"port\.txt.*db\.port"),
        ({"rate": "2", "rat": "3"}, "rat"),
        ({}, "there are no data"),
    ],
)
async def test_it_names_the_file_and_the_key_that_a_reader_refuses(zk, tmp_path, files, problem):
    folder = folder_of(tmp_path, files)
    with pytest.raises(client.BadData, match=problem):
        load_config(folder, Settings)
    assert isinstance(await published(zk, folder), client.BadConfig)


@pytest.mark.parametrize(("name", "size"), [("new.json", 1), ("new", 1 << 20)])
def test_it_refuses_what_only_the_command_refuses(tmp_path, name, size):
    with pytest.raises(client.BadData, match=f"{name} (is not valid JSON|has .* bytes)"):
        load_config(folder_of(tmp_path, {name: "{" * size}), Settings, ignore_unknown=True)


def test_a_later_layer_replaces_the_files_of_an_earlier_one(tmp_path):
    base = folder_of(tmp_path / "base", {"rate": "2", "db/port": "3"})
    production = folder_of(tmp_path / "production", {"rate": "4"})
    assert load_config([base, str(production)], Settings) == Settings(4, Database(3))
    assert load_config(str(base / "rate"), int) == 2
    (production / "rate").write_text("many")
    with pytest.raises(client.BadData, match=r"production.rate: .*\$\.rate"):
        load_config([base, production], Settings)


def test_a_missing_folder_never_gives_the_defaults(tmp_path):
    with pytest.raises(FileNotFoundError, match="absent"):
        load_config(tmp_path / "absent", Settings, allow_empty=True)
    with pytest.raises(ValueError, match="at least one folder"):
        load_config([], Settings, allow_empty=True)
