"""Makes an object of the user's class from the files of one release."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from coord.client._settings.conversion import base85
from coord.client._settings.conversion import codec as conversion
from coord.client._settings.conversion.codec import BadData, Codec
from coord.client._settings.conversion.problems import Fault, Problem
from coord.client._settings.empty_documents import Meaning, is_emptied_znode
from coord.client._settings.file_fields import FileFields
from coord.client._settings.parsed_files import ParsedFiles
from coord.client._settings.stored_bytes import StoredTexts

NO_DATA = (
    "there are no data at or below %s: publish some, or pass allow_empty=True to zk.config() if"
    " that means the defaults"
)


class Decoded(NamedTuple):
    """The object that a release gives, and which of its documents are empty."""

    value: Any
    empty: Mapping[str, Meaning]
    """The paths of the empty documents that `allow_empty` does not cover; "/" is the whole."""
    filled: Mapping[str, bool]
    """The other paths, and whether each has data; none if the whole is empty."""


class ReleaseDecoder:
    """Decodes releases as `Client.config` does with these arguments. `path` is for messages."""

    def __init__(
        self,
        path: str,
        cls: Any,
        codec: Codec,
        *,
        ignore_unknown: bool,
        allow_empty: bool,
        is_typed: bool = False,
    ) -> None:
        self._path = path
        self._cls = cls
        self._codec = codec
        self._ignore_unknown = bool(ignore_unknown)
        self._allow_empty = allow_empty
        self._is_typed = is_typed
        self._parser = ParsedFiles()

    def decode(self, files: Mapping[str, bytes | None]) -> Decoded:
        """Raises BadData. A file that this client may not read is None."""
        stored = StoredTexts(files.values(), self._codec)
        with base85.accepting(None if self._is_typed else stored.has):
            return self._decode(files)

    def _decode(self, files: Mapping[str, bytes | None]) -> Decoded:
        if "/" not in files:
            raise _no_data(f"the configuration's znode {self._path} does not exist")
        data = files["/"] or b""
        fields = self._fields(files)
        if any(each != b"" for path, each in files.items() if path != "/"):
            value = fields.make(self._cls)
        else:
            value = self._decode_znode(data, fields)
            if not self._allow_empty and is_emptied_znode(self._codec, data, self._cls):
                return Decoded(value, {"/": Meaning.EMPTIED}, {})
        empty = fields.empty_files
        filled = {path: bool(each) for path, each in files.items() if path not in empty}
        return Decoded(value, empty, filled)

    def paths_of(self, problems: Sequence[Problem], files: Mapping[str, bytes]) -> list[str]:
        """Return the file or folder of each problem that `decode` has found in these files."""
        fields = self._fields(files)
        with suppress(BadData):
            fields.read(self._cls)
        return [f"/{each.file}" if each.file else fields.path_of(each.key) for each in problems]

    def _fields(self, files: Mapping[str, bytes | None]) -> FileFields:
        self._parser = parser = ParsedFiles(self._parser)
        return FileFields(
            files,
            self._codec,
            self._path,
            allow_empty=self._allow_empty,
            ignore_unknown=self._ignore_unknown,
            parser=parser,
        )

    def _made_of(self, raw: Any) -> Any:
        return conversion.structured(
            self._codec, raw, self._cls, ignore_unknown=self._ignore_unknown
        )

    def _decode_znode(self, data: bytes, fields: FileFields) -> Any:
        """Return the object for a znode below which no file has data."""
        codec = self._codec
        if self._allow_empty and not data:
            return self._made_of(fields.read(self._cls))
        try:
            if self._ignore_unknown:
                return self._made_of(conversion.parsed(codec, data, self._cls))
            return codec.decode(data, self._cls)
        except BadData as error:
            if not data or is_emptied_znode(codec, data, self._cls):
                if not self._allow_empty:
                    raise _no_data(NO_DATA % self._path) from error
                raw = fields.read(self._cls)
            elif (raw := fields.plain_value(self._cls)) is None:
                raise
        return self._made_of(raw)


def _no_data(text: str) -> BadData:
    return conversion.bad_data([Problem(text, fault=Fault.EMPTY)])
