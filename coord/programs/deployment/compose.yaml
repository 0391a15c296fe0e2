# One host of a coord ensemble: see docs/operating/compose.md. The ports are the host's own.
name: PROJECT

x-service: &service
  image: IMAGE
  network_mode: host
  restart: unless-stopped  # with Podman, write always
  security_opt: [no-new-privileges]
  logging: {driver: json-file, options: {max-size: 20m, max-file: "5"}}  # Podman lacks the driver local
  tmpfs: /etc/coord
  entrypoint:  # gives the service's secrets and folders to coord's user, and becomes that user
    - sh
    - -ec
    - |
      for file in /run/secrets/*; do  # Podman may add folders, or leave it empty
        test ! -f "$$file" || install -o 2181 -m 600 "$$file" /etc/coord
      done
      # Only at the first start: later, a folder of root's means that its disk is not mounted.
      # A read-only container cannot tell its first start, so it takes over no folder.
      case "$$*" in serve\ * | restore\ * | backup\ *--follow*)
        if test ! -e /.started && touch /.started 2>/dev/null; then
          install -o 2181 -m 700 -d /var/lib/coord /var/lib/coord-backup || true
        fi
      esac
      exec coord entrypoint -- "$$@"
    - sh

services:
