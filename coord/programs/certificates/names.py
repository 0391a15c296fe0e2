"""The names of the certificate files. Importing them does not need the package `cryptography`."""

from typing import Final

# The authorities' files, at the top of the folder that `coord init` writes.
AUTHORITY: Final = "authority.pem"
AUTHORITY_KEY: Final = "authority.key"
HTTP_AUTHORITY: Final = "http-authority.pem"
HTTP_AUTHORITY_KEY: Final = "http-authority.key"

# The files in each host's subfolder.
CERTIFICATE: Final = "coord.pem"
TRUSTED: Final = "coord-authority.pem"
HTTP_CERTIFICATE: Final = "coord-http.pem"

PUBLIC_SUFFIX: Final = ".crt"
"""In place of `.pem`, it names a copy of a certificate without the key, as Kubernetes needs it."""

HTTP_SUBJECT: Final = "coord gateway"
"""The common name in an HTTP gateway's certificate."""
