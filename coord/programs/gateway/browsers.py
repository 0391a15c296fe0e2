"""Rejects requests from browsers, so that a web page cannot reach an internal gateway.

A browser adds Origin or Sec-Fetch-Site to a page's requests. It may omit both in a GET to the
page's own host name, which an attacker can point at the gateway (DNS rebinding). So without TLS,
the Host header must have a name that public DNS cannot control, or that the operator has allowed.
"""

import re
from collections.abc import Collection
from typing import Final

from starlette.datastructures import Headers

from coord.programs.gateway.problems import Problem

_PORT: Final = re.compile(r":\d*$")
_PRIVATE: Final = re.compile(r"[\d.]+|\[.*\]|[^.]*|.*\.(localhost|internal|svc|cluster\.local)")
_SERVICE: Final = re.compile(r"[a-z0-9-]{1,63}\.[a-z0-9-]{1,63}")
"""Matches Kubernetes' SERVICE.NAMESPACE. Such a host is rejected with a hint, because it looks the
same as a public name such as shop.dev."""


def reject_browsers(headers: Headers, hosts: Collection[str]) -> None:
    """Raise Problem if a request may come from a web page. "*" in `hosts` allows any Host."""
    if "origin" in headers or "sec-fetch-site" in headers:
        raise Problem(
            "forbidden",
            "the gateway serves no browsers: call it from a program such as curl, without the"
            " headers Origin and Sec-Fetch-Site",
        )
    host = _PORT.sub("", headers.get("host", "").lower()).removesuffix(".")
    if not (host in hosts or "*" in hosts or _PRIVATE.fullmatch(host)):
        in_cluster = f". In Kubernetes, call {host}.svc" if _SERVICE.fullmatch(host) else ""
        raise Problem(
            "forbidden",
            f"a web page could own the name {host[:255]!r}: call the gateway by its IP address,"
            f" or start `coord http` with --allow-host and that name{in_cluster}",
        )
