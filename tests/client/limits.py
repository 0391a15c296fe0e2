"""A small class of settings, for the tests of configurations."""

import attrs


@attrs.frozen
class Limits:
    rate: int = attrs.field(validator=attrs.validators.gt(0))
    burst: int = 1
