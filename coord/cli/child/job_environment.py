"""The environment of a user's command.

The command gets the variables of COORD_ENV_FILE instead of its name. So it has the same servers as
this process, also with --hosts, in another folder, or with a release that does not know the name.
"""

import os
from collections.abc import Mapping

from coord.base.text.env_file import ENV_FILE, env_file_in
lazy from coord.client._base.client_config import variables_of


def job_environment(added: Mapping[str, str]) -> dict[str, str]:
    """Return this process's environment with `added`, which may also take the file away."""
    if ENV_FILE in added or not env_file_in(os.environ):
        return {**os.environ, **added}
    return {**variables_of(os.environ), **added}
