"""Which files can be znodes, and under which names."""

import pytest

from coord.base.wire.frames import FRAME_BYTES_MAX
from coord.programs.publishing.edits import PublishError
from coord.programs.publishing.folder import file_name, folded, read_folder
from tests.client.conftest import autojump_clock, fake
from tests.publishing.folders import apply, data_below, fetch, planned, write

__all__ = ["autojump_clock", "fake"]

ODD = [
    *(
        ".git",
        "@data",
        "@Data",
        "Db",
        "db",
        "DB",
        "a:b",
        "%41",
        "100%",
        "nul",
        "Con.txt",
        "x.",
        " ",
    ),
    *("\u00e9", "e\u0301", "<script>", "=1+1", "a\\b", "-rf", "..."),
]
DATA = [b"", b"\xff\0", b"\xef\xbb\xbfa\r\nb\r\n", b"no line end", "x".encode("utf-16")]


@pytest.fixture
async def zk(fake):
    async with fake.connect() as client:
        yield client


async def test_any_names_and_data_go_to_files_and_back(zk, tmp_path):
    await zk.create("/app", b"of the root")
    for number, name in enumerate(ODD):
        await zk.create(f"/app/{name}", DATA[number % len(DATA)])
        if number % 2:
            await zk.create(f"/app/{name}/{name}", name.encode())
    await fetch(zk, tmp_path)
    names = [each.name for each in tmp_path.iterdir()]
    assert len({*map(folded, names)}) == len(ODD) + 1
    assert {"%2Egit", "%40Data", "a%3Ab", "%2541", "100%", "%6Eul", "x%2E"} < {*names}
    assert not {"\u00e9", "e\u0301"} < {*names}, "they are one name to macOS"
    await apply(zk, tmp_path, "/copy/of/app")
    assert await data_below(zk, "/copy/of/app") == await data_below(zk, "/app")
    assert (await apply(zk, tmp_path)).edits == (await fetch(zk, tmp_path)).edits == []


@pytest.mark.parametrize(
    ("files", "why"),
    [
        ({"a.json": b'{"a": 1,}'}, "not valid JSON"),
        ({"a.json": b"17,42"}, r"a list such as \[1, 2\]"),
        ({"A.JSON": b"{"}, "not valid JSON"),
        ({"a": bytes(1 << 20)}, "1 MiB"),
        ({"a" * 200: bytes(FRAME_BYTES_MAX - 200)}, "1 MiB"),
        ({"a%2Fb": b""}, "cannot be a znode"),
        ({"A": b"", "%41": b""}, "both stand for"),
    ],
)
async def test_a_file_that_cannot_be_published_is_named(zk, tmp_path, files, why):
    write(tmp_path, files)
    with pytest.raises(PublishError, match=why):
        await planned(zk, tmp_path)


@pytest.mark.parametrize("target", ["../outside", ".", "link", "nowhere", ".git/config"])
@pytest.mark.parametrize("name", ["link", "@data"])
def test_a_link_must_lead_to_a_file_of_the_folder(tmp_path, name, target):
    write(tmp_path, {"outside": b"", "in/.git/config": b""})
    (tmp_path / "in" / name).symlink_to(target)
    with pytest.raises(PublishError, match="link"):
        read_folder(tmp_path / "in", "/app")


def test_the_name_of_a_file_has_at_most_255_bytes_with_its_escapes():
    assert file_name("a" * 255, ()) == "a" * 255
    for name, taken in (("\u00e9" * 128, ()), ("a" * 254, {"a" * 254})):
        with pytest.raises(PublishError, match="too long for a file"):
            file_name(name, taken)
