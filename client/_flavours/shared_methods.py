"""Adapts the methods of a shared client, and of its queues and similar objects.

Such a proxy looks up its `_target` at each use. With threads, that waits for the first session.

1. A call with a time limit or a `stop` takes `_target_at_once`, which may have no session yet. The
   call then waits for the servers within its own limit, and ends as in any other outage.
2. A context manager looks up its target when it is entered. A lock that a module has made at import
   must not reach the real servers inside `servers.intercept()`.
"""

# ruff: noqa: SLF001  (these members are private to the library, not to their classes)

import inspect
from collections.abc import Callable
from functools import partial, wraps
from operator import attrgetter
from typing import Any

from coord.client._flavours.proxies import Remote, opens_a_block

_AT_ONCE = attrgetter("_target_at_once")
_WITH_SESSION = attrgetter("_target")


def shared_methods(remote: type[Remote]) -> dict[str, Callable[..., Any]]:
    """Return replacements for the methods of a proxy class that take a limit or open a block."""
    methods = {}
    for name, method in vars(remote).items():
        if inspect.isfunction(method) and not name.startswith("_"):
            parameters = inspect.signature(method).parameters
            is_block = opens_a_block(method)
            if is_block or "timeout" in parameters or "stop" in parameters:
                default = parameters["timeout"].default if "timeout" in parameters else None
                methods[name] = _adapted(method, default, is_block=is_block)
    return methods


def _adapted(
    method: Callable[..., Any], default_timeout: object, *, is_block: bool
) -> Callable[..., Any]:
    @wraps(method)
    def adapted(proxy: Remote, *arguments: Any, **options: Any) -> Any:
        has_timeout = options.get("timeout", default_timeout) is not None
        may_end = options.get("wait", True) is not True or options.get("stop") is not None
        find = _AT_ONCE if has_timeout or may_end else _WITH_SESSION
        if not is_block:
            return method(Remote(find(proxy), proxy._thread), *arguments, **options)
        scope = method(Remote(None, proxy._thread), *arguments, **options)
        scope._find_target = partial(find, proxy)
        return scope

    return adapted
