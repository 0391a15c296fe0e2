"""A validation problem keeps its file and key, and programs see it as a plain sentence."""

import pickle

import pytest

from coord.client import JSON, BadData
from coord.client._conversion.problems import Problem
from coord.client.conversion import bad_data, problems_of

PROBLEM = Problem("is too low", "db.json", ".port")
SENTENCE = "db.json: is too low @ $.port"


def test_a_problem_has_the_whole_key_of_its_value():
    with pytest.raises(BadData) as raised:
        JSON.decode(b'{"a @ $.b": [1, "2"]}', dict[str, list[int]])
    (problem,) = problems_of(raised.value)
    assert (problem.key, problem.steps) == ("['a @ $.b'][1]", ("a @ $.b", 1))


def test_an_error_shows_and_pickles_only_sentences():
    error = bad_data([PROBLEM])
    assert (error.problems, problems_of(error)) == ((SENTENCE,), [PROBLEM])
    assert vars(pickle.loads(pickle.dumps(error))) == {"problems": (SENTENCE,)}


def test_a_sentence_of_a_program_has_no_file_and_no_key():
    changed = bad_data([Problem("other")])
    changed.problems = (SENTENCE,)
    assert problems_of(changed) == problems_of(BadData([SENTENCE])) == [Problem(SENTENCE)]
