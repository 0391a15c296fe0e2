"""A user's login, and ACLs that keep other clients out."""

from coord.client import Acl, Id, Permission

ANN = [("digest", "ann:secret")]
MINE = [Acl(Permission.ALL, Id("auth", ""))]

PRIVATE = [Acl(Permission.ALL, Id("digest", "ann:x"))]
