"""The type stubs of the clients for threads and asyncio, freshly generated and parsed."""

import ast

import stub

from coord.client import blocking

STUBS = {each.module: ast.parse(each.text()) for each in (stub.Stub(), stub.StubForThreads())}
CLASSES = {
    node.name: node
    for node in STUBS[blocking.__name__].body
    if isinstance(node, ast.ClassDef) and not node.name.startswith("_")
}
