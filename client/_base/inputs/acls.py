"""ACLs as users write them: a list of `Acl`, or a text in the form of zkCli.sh."""

from collections.abc import Sequence

from coord.base.wire.numbers import Permission
from coord.base.wire.records import Acl, Id, acl_of_text

OPEN_ACL = (Acl(Permission.ALL, Id("world", "anyone")),)
"""The ACL of a new znode unless `connect` has a `default_acl`: everybody may do everything.

    await zk.create("/jobs/8", b"resize 8", acl=OPEN_ACL)
"""


def default_acl_of(value: Sequence[Acl | str] | str | None) -> tuple[Acl, ...]:
    """Return the setting `default_acl` as a tuple; None means OPEN_ACL. Raises ValueError."""
    if value is None:
        return OPEN_ACL
    entries: list[Acl] = []
    for each in value if isinstance(value, list | tuple) else [value]:
        if not isinstance(each, Acl | str):
            raise ValueError(  # noqa: TRY004
                'an ACL must be a list of client.Acl or a string such as "auth::cdrwa", not'
                f" {type(each).__name__}"
            )
        entries += acl_of_text(each) if isinstance(each, str) else [each]
    if not entries:
        raise ValueError(
            'the ACL is empty, so nobody could use the znodes: write "auth::cdrwa", or leave it'
            " out for the open ACL"
        )
    for entry in entries:
        if entry.id.scheme == "digest" and " " in (entry.id.id or "").partition(":")[2]:
            raise ValueError(
                'a digest in the ACL contains a space, probably a "+" that a URL has decoded:'
                ' write "%2B" for "+"'
            )
    return tuple(entries)
