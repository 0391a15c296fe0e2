"""The real nodes do what the files in `transcripts/` say. `transcript.py` explains their form."""

import pytest

from tests.consensus.transcript import TRANSCRIPTS, replayed

pytestmark = pytest.mark.short


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_the_nodes_produce_the_transcript(path):
    expected = path.read_text("utf-8")
    assert replayed(expected) == expected, "if that is intended, run python3 .build/generate.py"
