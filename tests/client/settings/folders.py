"""A helper that builds a settings object from a dict of files, as `zk.config` does from znodes."""

from coord import client
from coord.client._settings.file_fields import FileFields


def read(cls, files, codec=client.JSON):
    tree = {"/": b""} | {f"/{name}": data for name, data in files.items()}
    tree |= {path.rpartition("/")[0] or "/": b"" for path in tree}
    return FileFields(tree, codec, "/app").make(cls)
