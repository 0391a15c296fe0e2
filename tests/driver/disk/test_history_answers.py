"""Serving a history query's answer in pieces. A long answer needs room on the disk."""

from random import Random

import pytest
import trio

from coord.core.replica.disk_reserve import MIB, DiskReserve, Space
from coord.server.driver.disk.history_answers import BUFFER_BYTES, PIECE_BYTES, HistoryAnswer


async def piece_at(answer, offset):
    with trio.fail_after(50):
        while (piece := answer.piece(offset)) is None:
            await trio.lowlevel.checkpoint()
    return piece


@pytest.mark.parametrize("size", [1, BUFFER_BYTES, 3 * BUFFER_BYTES + 1])
async def test_an_answer_arrives_whole_and_a_piece_can_be_fetched_again(tmp_path, size):
    content = Random(0).randbytes(size)
    async with (
        HistoryAnswer(tmp_path, DiskReserve().data) as answer,
        trio.open_nursery() as nursery,
    ):
        await answer.append(content)
        assert answer.piece(0) is None
        nursery.start_soon(answer.serve)
        received = b""
        while piece := await piece_at(answer, len(received)):
            received += piece
        assert received == content
        assert await piece_at(answer, 0) == content[:PIECE_BYTES]
        assert answer.piece(1 << 62) == b""
        nursery.cancel_scope.cancel()


async def test_a_short_answer_needs_no_disk_and_a_long_one_stays_out_of_the_reserve(tmp_path):
    reserve = DiskReserve()
    reserve.measured(Space(256 * MIB, 33 * MIB, 150 * MIB, 0))
    async with HistoryAnswer(tmp_path / "missing", reserve.data) as answer:
        await answer.append(bytes(BUFFER_BYTES))
        with pytest.raises(OSError, match="the disk is nearly full"):
            await answer.append(b"x")
