"""Writes docs/deployment/kubernetes.yaml, which needs no Kustomize, from the base's files."""

from pathlib import Path

MANIFEST = Path(__file__).parents[1] / "docs" / "deployment" / "kubernetes.yaml"
PARTS = ("replicas.yaml", "gateways.yaml")
HEAD = """\
# Three replicas of coord in one namespace: kubectl apply --filename kubernetes.yaml
# There is no TLS, and no user: anybody who reaches the replicas can read and write.
# Clients go to coord:2181. Some, as Curator's, go on to the `client` addresses below: for those in
# other namespaces write coord-0.coord-replicas.NAMESPACE:2181 there, and so on.
# Before an update, run `coord status --strict`: an update may stop a pod while another is down.
# docs/operating/kubernetes.md has the secure set-up. This file is generated from kubernetes/open/.
"""


def text() -> str:
    base = MANIFEST.with_suffix("") / "open"
    return HEAD + "---\n".join((base / name).read_text(encoding="utf-8") for name in PARTS)


if __name__ == "__main__":
    MANIFEST.write_text(text(), encoding="utf-8")
