apiVersion: v1
kind: ConfigMap
metadata:
  name: coord
data:
  # The pod adds its own `id`, and the addresses of this many replicas.
  replicas: "3"
  coord.toml: |
    data_dir = "/var/lib/coord/data"
    peer_address = "[::]:2888"
    tls_client_address = "[::]:2181"
    metrics_address = "[::]:8181"       # also answers the probes
    admin_address = "127.0.0.1:8182"    # the console has no TLS: use `kubectl port-forward`
    history = true

    tls_certificate = "/etc/coord-tls/tls.crt"
    tls_key = "/etc/coord-tls/tls.key"
    tls_authority = "/etc/coord-tls/ca.crt"
    tls_client_auth = "none"            # clients log in with passwords

    access = "closed"
    super_password_file = "/etc/coord-super/password"
