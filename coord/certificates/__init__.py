"""The certificate authority behind `coord init --secure` and `coord certificates`."""
