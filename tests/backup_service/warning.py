"""The backup service, as tests run it."""

from coord.cli.output import warn
from coord.programs.backup_service.following import Following


class WarningFollowing(Following):
    """Warns on standard error, as `coord backup --follow` does."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options, say=warn, on_backup=lambda _summary: None)
