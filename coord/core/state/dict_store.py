"""A store in dictionaries: for tests, the simulation and the test kit."""

# ruff: noqa: D102  (the base class describes the methods)

from collections.abc import Generator, Iterator

from coord.core.state.paths import child_of
from coord.core.state.store import Listing, Store, Table, TreeMoment


class _DictMoment(TreeMoment):
    def __init__(self, nodes: dict[bytes, bytes], names: dict[bytes, dict[bytes, None]]) -> None:
        self._nodes = dict(nodes)
        self._names = {parent: list(its) for parent, its in names.items()}

    def get(self, path: bytes) -> bytes | None:
        return self._nodes.get(path)

    def listing(self, path: bytes) -> Listing:
        return Listing(self._names.get(b"" if path == b"/" else path, ()))

    def close(self) -> None:
        self._nodes, self._names = {}, {}


class DictStore(Store):
    """The state in memory."""

    def __init__(self) -> None:
        self._nodes: dict[bytes, bytes] = {}
        # Child names by parent, in order of creation. The root's key is b"".
        self._names: dict[bytes, dict[bytes, None]] = {}
        self._rows: list[dict[bytes, bytes]] = [{} for _ in Table]

    def get(self, path: bytes) -> bytes | None:
        return self._nodes.get(path)

    def put(self, path: bytes, record: bytes) -> None:
        if path not in self._nodes and path != b"/":
            parent, _, name = path.rpartition(b"/")
            self._names.setdefault(parent, {})[name] = None
        self._nodes[path] = record

    def delete(self, path: bytes) -> None:
        del self._nodes[path]
        parent, _, name = path.rpartition(b"/")
        names = self._names[parent]
        del names[name]
        if not names:
            del self._names[parent]

    def children(self, path: bytes) -> list[bytes]:
        return list(self._names.get(b"" if path == b"/" else path, ()))

    def listing(self, path: bytes) -> Listing:
        return Listing(self.children(path))

    def moment(self) -> TreeMoment:
        return _DictMoment(self._nodes, self._names)

    def subtree(self, path: bytes) -> Generator[bytes | None]:
        paths = [path] if path in self._nodes else []
        for each in paths:
            paths += [child_of(each, name) for name in self._names.get(each, ())]
        yield from [self._nodes[each] for each in paths]

    def row_listing(self, table: Table, prefix: bytes) -> Listing:
        return Listing([value for _, value in self.rows(table, prefix)])

    def row(self, table: Table, key: bytes) -> bytes | None:
        return self._rows[table].get(key)

    def put_row(self, table: Table, key: bytes, value: bytes) -> None:
        self._rows[table][key] = value

    def delete_row(self, table: Table, key: bytes) -> None:
        del self._rows[table][key]

    def rows(
        self, table: Table, prefix: bytes = b"", least: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        rows = self._rows[table]
        for key in sorted(key for key in rows if key >= least and key.startswith(prefix)):
            yield key, rows[key]
