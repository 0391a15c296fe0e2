"""Who a client is by SASL: proved on each connection, before anything else is asked there."""

import secrets
from typing import Final

from coord import jute
from coord.client.connection import SessionConnection
from coord.wire.digest_md5 import answer
from coord.wire.errors import AuthFailed
from coord.wire.opcodes import OpCode
from coord.wire.requests import SaslReply, SaslRequest

SASL: Final = "sasl"
"""The scheme of such an identity; its credential is "user:password"."""


async def log_in(connection: SessionConnection, credential: bytes) -> None:
    """Log in on a connection that has just greeted; raise AuthFailed where it is refused."""
    user, _, password = credential.decode().partition(":")
    challenge = await _next_step(connection, b"")
    try:
        told, proof = answer(user, password, challenge, secrets.token_hex().encode())
    except ValueError:
        raise _refused("the server takes no passwords by SASL") from None
    if await _next_step(connection, told) != proof:
        raise _refused("the server does not know the password of this client")


async def _next_step(connection: SessionConnection, token: bytes) -> bytes:
    reply = await connection.ask_first(OpCode.SASL, SaslRequest(token))
    if reply.error:
        raise _refused("the server refuses the login of this client")
    return jute.decode(SaslReply, reply.body)[0].token or b""


def _refused(reason: str) -> AuthFailed:
    error = AuthFailed("SASL")
    error.reason = reason
    return error
