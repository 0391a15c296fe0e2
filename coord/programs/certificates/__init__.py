"""The certificate authority behind `coord init` and `coord certificates`."""
