"""Asks every replica behind some addresses how it is; one name may stand for several of them."""

import ssl
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

import trio

from coord import names
from coord.cli.servers import TIMEOUT_S, monitor
from coord.client.parallel import for_each
from coord.pem import reason_of
from coord.status.diagnosis import members_of
from coord.wire.address import Address

ANSWERED_WITHIN_S: Final = 5.0
"""All are asked at once; a replica that takes longer does not answer. Look-ups do not count."""

Row = dict[str, str]


async def ask_all(addresses: Sequence[tuple[str, int]], tls: ssl.SSLContext | None) -> list[Row]:
    """Return what each replica says of itself, or its `fault`, in the order of the addresses."""
    places = [Address(*each) for each in addresses]
    found: dict[Address, list[Row]] = {}

    async def ask(place: Address) -> None:
        found[place] = await _ask_name(place, tls)

    await for_each(ask, places)
    members = members_of([row for rows in found.values() for row in rows])
    is_unclear = any(len(rows) > 1 and "fault" in row for rows in found.values() for row in rows)
    owners = await _owners(members) if is_unclear else {}
    return [
        row for place in places for row in one_per_replica(place, found[place], members, owners)
    ]


def one_per_replica(
    name: Address, rows: Sequence[Row], members: Mapping[int, str], owners: Mapping[str, int]
) -> list[Row]:
    """Return one row for each replica among those for the IP addresses of a name.

    members: the client address of each. owners: the member at each IP address and port.
    """
    replicas: dict[int, Row] = {}
    unknown = []
    for row in sorted(rows, key=lambda row: "fault" in row):  # an answer counts before a fault
        if "coord_replica" in row:
            replicas.setdefault(int(row["coord_replica"]), row)
        elif owner := owners.get(row["address"]):
            replicas.setdefault(owner, row | {"address": members[owner]})
        else:
            unknown.append(row)
    found = [row for _replica, row in sorted(replicas.items())]
    if len(found) == 1 and "fault" not in found[0]:
        unknown = []  # other addresses of one host, at which its replica does not listen
    found += unknown
    return [found[0] | {"address": str(name)}] if len(found) == 1 else found


async def _ask_name(name: Address, tls: ssl.SSLContext | None) -> list[Row]:
    """Return a row for each IP address of a name, of the family that its replicas listen at."""
    try:
        ips = await names.look_up(name.host)
    except (OSError, UnicodeError) as error:
        return [{"address": str(name), "fault": str(getattr(error, "strerror", "") or error)}]
    rows = {ip: {"address": str(Address(ip, name.port))} for ip in sorted(ips)}

    async def ask(ip: str) -> None:
        answer = {"fault": f"no answer within {ANSWERED_WITHIN_S:g} s"}
        with trio.move_on_after(ANSWERED_WITHIN_S):
            answer = await trio.to_thread.run_sync(_answer, name, ip, tls, abandon_on_cancel=True)
        rows[ip].update(answer)

    await for_each(ask, ips)
    return [rows[ip] for ip in names.served_family({ip: "fault" not in rows[ip] for ip in rows})]


async def _owners(members: Mapping[int, str]) -> dict[str, int]:
    """Return the member at each IP address and port, as far as their names are known here."""
    owners: dict[str, int] = {}

    async def look_up(member: int) -> None:
        with suppress(OSError, ValueError):
            place = Address.parse(members[member])
            for ip in await names.look_up(place.host):
                owners[str(Address(ip, place.port))] = member

    await for_each(look_up, members)
    return owners


def _answer(name: Address, ip: str, tls: ssl.SSLContext | None) -> Row:
    row: Row = {}
    try:
        row = monitor(name.host, name.port, tls, ip)
    except ConnectionResetError:
        pass  # by one that speaks TLS there, or by a stranger
    except ssl.SSLError as error:
        return {"fault": f"no TLS connection: {reason_of(error, 'this client')}"}
    except TimeoutError:  # with TLS its text is one of OpenSSL's
        return {"fault": f"no answer within {TIMEOUT_S:g} s"}
    except OSError as error:
        return {"fault": str(error.strerror or error)}
    if "server_state" in row:
        return row
    hint = "" if tls else "; if it speaks TLS there, set COORD_TLS_CA"
    return {"fault": f"it does not say how it is{hint}"}
