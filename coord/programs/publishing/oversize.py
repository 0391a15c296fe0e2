"""Refuses a folder that no transaction can hold, by its files' sizes and before it is read.

A huge folder may differ little from its znodes, so its total size proves nothing. But a file whose
size differs from that of its znode must be written.
"""

from itertools import batched

from coord.base.parallel import AT_ONCE, results_of
from coord.base.wire.frames import FRAME_BYTES_MAX
from coord.client import Client, NoAuth
from coord.programs.publishing.edits import PublishError
from coord.programs.publishing.folder import Listing, too_long
from coord.programs.publishing.transactions import RAISED_BYTES_MAX


def may_be_oversized(listing: Listing) -> bool:
    """Whether the files together exceed the largest transaction of any server."""
    return sum(listing.sizes.values()) > RAISED_BYTES_MAX


async def require_not_oversized(zk: Client, listing: Listing) -> None:
    """Raise PublishError if the files that have surely changed exceed that transaction."""
    sizes = listing.sizes

    async def changed_bytes(path: str) -> int:
        try:
            stat = await zk.exists(path)
        except NoAuth:  # the comparison of the data says so
            return 0
        if stat is not None and stat.data_length == sizes[path]:
            return 0
        if sizes[path] > FRAME_BYTES_MAX:
            raise too_long(listing.znodes[path].file, sizes[path])
        return sizes[path]

    changed, unchecked = 0, sum(sizes.values())
    for paths in batched(sorted(sizes, key=sizes.__getitem__, reverse=True), AT_ONCE, strict=False):
        changed += sum((await results_of(changed_bytes, paths)).values())
        unchecked -= sum(sizes[path] for path in paths)
        if changed > RAISED_BYTES_MAX:
            raise PublishError(
                f"nothing was written: the files have {sum(sizes.values()):,} bytes, and the"
                f" release needs at least {changed:,}, but no transaction holds more than 16 MiB."
                " Check FOLDER, or change less at once; or add --in-parts, if readers may take a"
                " part of the release"
            )
        if changed + unchecked <= RAISED_BYTES_MAX:
            return
