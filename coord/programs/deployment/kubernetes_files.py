"""Makes the Secrets that the manifests in docs/deployment/kubernetes/secure mount.

The folder has the layout of `coord init`, with one subfolder for all pods, so `coord
certificates` renews it. A kustomization turns the files into Secrets with cert-manager's names.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from shlex import quote
from typing import Final

from coord.programs.certificates.names import (
    AUTHORITY,
    AUTHORITY_KEY,
    CERTIFICATE,
    HTTP_AUTHORITY,
    HTTP_AUTHORITY_KEY,
    HTTP_CERTIFICATE,
    HTTP_SUBJECT,
    PUBLIC_SUFFIX,
)
from coord.programs.deployment.ensemble_files import DAYS
lazy from coord.programs.certificates.authority import Authority, without_key

KUSTOMIZATION: Final = "kustomization.yaml"
PASSWORD: Final = "super.password"
PODS: Final = "coord"
"""The subfolder. `coord certificates` takes it for a host, so it has the name of the Service."""
_LOOPBACK: Final = ("127.0.0.1", "::1")
"""The certificates have these addresses and `localhost`, for `kubectl exec` and `port-forward`."""


def namespace_in(text: str) -> str:
    """Check the name of a namespace; raises ValueError."""
    if not re.fullmatch(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", text):
        raise ValueError(
            f"{text!r} is not the name of a namespace: use up to 63 lower-case letters, digits and"
            " hyphens, with no hyphen at either end"
        )
    return text


def _names(namespace: str) -> list[str]:
    """Return the DNS names in the certificates.

    A wildcard covers any number of pods. OpenSSL ignores one with fewer than two labels after it,
    so the pods must be called by names that end in `.svc`.
    """
    services = [name + end for name in ("coord", "coord-http") for end in ("", f".{namespace}")]
    domains = [f"{namespace}.svc", f"{namespace}.svc.cluster.local"]
    wildcards = [start + domain for start in ("*.", "*.coord-replicas.") for domain in domains]
    return [*services, *wildcards, "localhost"]


def _public(certificate: str) -> str:
    return Path(certificate).with_suffix(PUBLIC_SUFFIX).name


def _kustomization(namespace: str) -> str:
    names = "\n".join(f'  #     - "{name}"' for name in _names(namespace))
    return f"""\
# The Secrets of one coord ensemble. Keep this folder safe, and out of version control.
namespace: "{namespace}"
generatorOptions: {{disableNameSuffixHash: true}}
configMapGenerator:
  - name: coord-authority
    files: [ca.crt={AUTHORITY}]
secretGenerator:
  - name: coord-super
    files: [password={PASSWORD}]
  # To let cert-manager make these two, remove them here. Give it two CA issuers: one with
  # {AUTHORITY} and its key for coord-tls, and one with {HTTP_AUTHORITY} for coord-http-tls.
  # Each Certificate needs this in its spec:
  #   usages: [server auth, client auth]
  #   ipAddresses: {json.dumps(_LOOPBACK)}
  #   dnsNames:
{names}
  - name: coord-tls
    type: kubernetes.io/tls
    files:
      - tls.crt={PODS}/{_public(CERTIFICATE)}
      - tls.key={PODS}/{CERTIFICATE}
      - ca.crt={AUTHORITY}
  - name: coord-http-tls
    type: kubernetes.io/tls
    files:
      - tls.crt={PODS}/{_public(HTTP_CERTIFICATE)}
      - tls.key={PODS}/{HTTP_CERTIFICATE}
"""


def secret_texts(
    namespace: str, authorities: type[Authority], password: str
) -> Iterator[tuple[str, str, int]]:
    """Yield the path in the folder, the text and the mode of each file."""
    yield PASSWORD, password, 0o600
    yield KUSTOMIZATION, _kustomization(namespace), 0o644
    for trusted, key, certificate, subject in (
        (AUTHORITY, AUTHORITY_KEY, CERTIFICATE, "coord replica"),
        (HTTP_AUTHORITY, HTTP_AUTHORITY_KEY, HTTP_CERTIFICATE, HTTP_SUBJECT),
    ):
        authority = authorities.new()
        issued = authority.issue([*_names(namespace), *_LOOPBACK], DAYS, subject)
        yield key, authority.key_pem, 0o600
        yield trusted, authority.certificate_pem, 0o644
        yield f"{PODS}/{certificate}", issued, 0o600
        yield f"{PODS}/{_public(certificate)}", without_key(issued), 0o644


def apply_command(folder: Path) -> str:
    """Return the command that creates or updates the Secrets."""
    return f"kubectl apply --kustomize {quote(str(folder))}"


def secret_steps(namespace: str, output: Path) -> Iterator[str]:
    """Yield the lines that say what was written, and what to do with it."""
    yield f"Wrote certificates and the super user's password to {output}. Create the Secrets:"
    yield f"  kubectl create namespace {namespace}"
    yield f"  {apply_command(output)}"
    yield 'Then start the replicas: see "Install" in docs/operating/kubernetes.md.'
    yield f"\nKeep {output} safe: whoever has it can act as a replica, and as the super user."
    yield f"The certificates end in {DAYS} days; `coord certificates` renews them."
