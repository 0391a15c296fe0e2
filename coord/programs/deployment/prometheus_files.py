"""The files of `coord init --metrics`: one ensemble's jobs, the alerts and the dashboard."""

import json
from collections.abc import Iterable, Iterator
from typing import Final

from coord.base.wire.address import Address
from coord.programs.certificates.names import HTTP_AUTHORITY
from coord.programs.deployment.ensemble_files import EnsembleFiles, shipped

PROMETHEUS: Final = "for-prometheus"
"""Their folder. A host may be named `prometheus`, and a host's folder has keys."""
JOBS: Final = "coord.yaml"
BOARD: Final = "board.json"
_ALERTS: Final = "coord-alerts.yaml"
_GATEWAYS_AUTHORITY: Final = f"coord-{HTTP_AUTHORITY}"


def prometheus_texts(files: EnsembleFiles) -> Iterator[tuple[str, str, int]]:
    """Yield the path, the text and the mode of each file. None of them holds a secret."""
    if not files.has_metrics:
        return
    lines = [
        "# A second ensemble needs other job names, such as coord_staging and coord-http_staging.",
        f"rule_files: [{_ALERTS}]",
        "scrape_configs:",
        *_job("coord", (each.metrics for each in files.replicas)),
    ]
    if files.backup_folder:
        lines += [
            "    # CoordBackupMissing needs this label. Remove it if you give up the backups.",
            "    relabel_configs: [{target_label: backup, replacement: followed}]",
        ]
    if files.gateways:
        lines += _job("coord-http", files.gateways)
    if files.http_authority is not None:
        lines += [
            "    scheme: https",
            "    # For a second ensemble, rename this file, or its copy replaces the first one's.",
            f"    tls_config: {{ca_file: {_GATEWAYS_AUTHORITY}}}",
        ]
        yield f"{PROMETHEUS}/{_GATEWAYS_AUTHORITY}", files.http_authority.certificate_pem, 0o644
    yield f"{PROMETHEUS}/{JOBS}", "\n".join(lines) + "\n", 0o644
    yield f"{PROMETHEUS}/{_ALERTS}", shipped("alerts.yaml"), 0o644
    yield f"{PROMETHEUS}/{BOARD}", shipped(BOARD), 0o644


def _job(name: str, targets: Iterable[Address]) -> list[str]:
    return [
        f"  - job_name: {name}",
        "    scrape_interval: 15s",
        f"    static_configs: [{{targets: {json.dumps([*map(str, targets)])}}}]",
    ]
