"""Lets a pydantic model read the bytes that `zk.typed` has written for another class.

pydantic knows no base85, and would take the text's own bytes.
"""

import sys
from types import NoneType
from typing import Any, get_args, get_origin

from coord.client._settings.conversion.base85 import MARK, bytes_in
from coord.client._settings.conversion.field_types import (
    Preprocessed,
    alternatives,
    declared_fields,
    has_encoder,
    has_fields,
    is_model,
    part_types,
    typed_parts,
    types_within,
)


def decode_marked(raw: Any, model: Any) -> None:
    """Replace each marked text in the data of a model by its bytes, if its field takes bytes."""
    if _has_mark(raw):
        for part, step in texts_for_bytes(raw, model):
            text = part[step]
            if text.startswith(MARK) and (data := bytes_in(text.removeprefix(MARK))) is not None:
                part[step] = data


def has_base85(cls: Any) -> bool:
    """Whether a type has bytes, and no part that pydantic spells by its own rules."""
    kinds = [*types_within(cls)]
    if not any(map(_is_bytes, kinds)) or any(map(is_model, kinds)):
        return False
    declared = [cls, *(each for kind in kinds for each in get_args(kind))]
    for kind in filter(has_fields, kinds):
        declared += [each for field in declared_fields(kind).values() for each in field]
    return not any(map(is_encoded, declared))


def is_encoded(cls: Any) -> bool:
    """Whether pydantic decodes a text for this kind of `bytes` by itself, as for `Base64Bytes`."""
    kinds = (cls, *get_args(cls))  # also with `| None`
    return any(has_encoder(getattr(kind, "__metadata__", ())) for kind in kinds)


def _has_mark(raw: Any) -> bool:
    if isinstance(raw, dict | list):
        return any(map(_has_mark, raw.values() if isinstance(raw, dict) else raw))
    return isinstance(raw, str) and raw.startswith(MARK)


def texts_for_bytes(raw: Any, cls: Any) -> list[tuple[Any, Any]]:
    """Return the container and the key of each text for which `cls` takes only bytes."""
    places = []
    for _location, part, kinds in typed_parts(raw, [cls]):
        for step, value in part.items() if isinstance(part, dict) else enumerate(part):
            if isinstance(value, str):
                taken = alternatives(*part_types(kinds, part, step))
                taken = [each for each in taken if each not in (NoneType, Preprocessed)]
                if taken and all(map(_is_bytes, taken)):
                    places.append((part, step))
    return places


def _is_bytes(kind: Any) -> bool:
    pydantic = sys.modules["pydantic"]
    if get_origin(kind) is getattr(pydantic, "Secret", NoneType):  # since pydantic 2.7
        return get_args(kind) == (bytes,)
    return isinstance(kind, type) and issubclass(kind, (bytes, pydantic.SecretBytes))
