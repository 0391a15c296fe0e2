"""Reading text in UTF-8, UTF-16 and UTF-32; the errors for other encodings and invalid TOML."""

import io

import pytest

from coord.base.text.textfile import UnknownEncoding, decoded, lines_of, read_text, read_toml

TEXT = 'name = "Zoë, 动物园"\nsize = 5\n'
ENCODINGS = ["utf-8", "utf-8-sig", "utf-16", "utf-32"]


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", [*ENCODINGS, "utf-16-be", "utf-32-be"])
def test_a_text_reads_the_same_in_every_detectable_encoding(tmp_path, encoding, end):
    mark = "\ufeff" if encoding.endswith("-be") else ""
    data = (mark + TEXT.replace("\n", end)).encode(encoding)
    file = tmp_path / "text"
    file.write_bytes(data)
    assert read_text(file) == TEXT
    assert list(lines_of(io.BytesIO(data))) == TEXT.splitlines()


@pytest.mark.parametrize(
    ("data", "sentence"),
    [
        ("# the\r\n# Zoë\r\n".encode("cp1252"), "line 2 is not in UTF-8: it has the byte 0xeb"),
        ("a = 1\rb = 'ü'".encode("latin-1"), "line 2 is not in UTF-8: it has the byte 0xfc"),
        ("动物园".encode("gbk"), "line 1 is not in UTF-8: it has the byte 0xb6"),
        (
            "id = 1".encode("utf-16-le"),
            "line 1 is not in UTF-8: it has a zero byte, as UTF-16 without a byte order mark",
        ),
        (b"\xff\xfea\0\n\0\x00\xd8", "line 2 is not in UTF-16: it has the byte 0x00"),
    ],
)
def test_another_encoding_is_named_with_its_line(data, sentence):
    for read in (decoded, lambda data: list(lines_of(io.BytesIO(data)))):
        with pytest.raises(UnknownEncoding) as caught:
            read(data)
        assert str(caught.value) == f"{sentence}; save the text as UTF-8 and try again"


def test_a_line_is_yielded_before_the_next_one_is_written():
    class Slow(io.BytesIO):
        def readline(self, size=-1, /):
            line = super().readline(size)
            assert line, "nobody has asked for more"
            return line

    lines = lines_of(Slow(b"one\ntwo\n"))
    assert [next(lines), next(lines)] == ["one", "two"]


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("id = 1\nname\u00a0= 5", "that line has '\\xa0' (NO-BREAK SPACE)"),
        ("id = 1\nname = “me”", "that line has '“' (LEFT DOUBLE QUOTATION MARK)"),
        ("id = 1\nname = ", "at end of document)"),
    ],
)
def test_invisible_characters_are_named(tmp_path, text, sentence):
    file = tmp_path / "text"
    file.write_text(text)
    with pytest.raises(
        ValueError, match=r"^the text is not valid TOML: .*(at line 2|at end)"
    ) as caught:
        read_toml(file)
    assert str(caught.value).endswith(f"{sentence}; correct it at that place")
