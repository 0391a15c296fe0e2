"""A small class with a validator, for the tests of typed values."""

import attrs


@attrs.frozen
class Service:
    host: str
    port: int = attrs.field(default=80, validator=attrs.validators.gt(0))


def more(old):
    return attrs.evolve(old, port=old.port + 1)
