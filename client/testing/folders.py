"""Reads folders of settings with the code of `coord config apply` and of a reader."""

from collections.abc import Iterable
from typing import TypeVar, cast

import attrs

from coord.client.config_watch import ConfigOptions
from coord.client.conversion import JSON, BadData, Codec, bad_data, problems_of
from coord.client.releases import is_any_mark, is_report
from coord.publishing.applying import FolderPath, first_release
from coord.publishing.edits import PublishError

T = TypeVar("T")


def load_config(
    folders: FolderPath | Iterable[FolderPath],
    cls: type[T],
    *,
    codec: Codec = JSON,
    ignore_unknown: bool = False,
    allow_empty: bool = False,
) -> T:
    """Return the object that a new reader would get after `coord config apply --delete`.

        def test_the_release_is_valid():
            client.testing.load_config(["conf/base", "conf/production"], Settings)

    folders: a folder, or a list of layers. A single file stands for the data of one znode.
    codec: as for `Client.config`, like `ignore_unknown` and `allow_empty`.

    Raises BadData if the command or that reader would refuse the files, and OSError if they cannot
    be read. A running reader also refuses a file that has become empty, which this cannot know.
    """
    options = ConfigOptions(ignore_unknown=ignore_unknown, allow_empty=allow_empty)
    options.check(cls, codec)
    if isinstance(folders, str) or not isinstance(folders, Iterable):
        folders = [folders]
    layers = list(folders)
    if not layers:
        raise ValueError("folders is empty: name at least one folder of settings")
    try:
        znodes = first_release(layers)
    except PublishError as error:
        raise BadData([str(error)]) from None
    root = znodes["/"]
    if root.data:  # a reader then ignores the znodes below
        files = {"/": root.data}
    else:
        files = {path: each.data or b"" for path, each in znodes.items() if not is_report(path)}
        files = {path: data for path, data in files.items() if not is_any_mark(path, data)}
    try:
        decoded = options.decoder(", ".join(map(str, layers)), cls, codec).decode(files)
    except BadData as error:
        if not root.data:
            raise
        problems = [attrs.evolve(each, file=str(root.file)) for each in problems_of(error)]
        raise bad_data(problems) from None
    return cast("T", decoded.value)
