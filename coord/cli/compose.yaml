# One host of a coord ensemble: see docs/operating/compose.md. The ports are the host's own.
name: PROJECT

x-service: &service
  image: IMAGE
  network_mode: host
  restart: unless-stopped
  security_opt: [no-new-privileges]
  logging: {driver: local}  # the default driver never rotates its files
  tmpfs: /etc/coord
  entrypoint:  # gives the service's secrets and folders to coord's user, and becomes that user
    - sh
    - -ec
    - |
      test ! -d /run/secrets || install -o 2181 -m 600 /run/secrets/* /etc/coord
      # Only at the first start: later, a folder of root's means that its disk is not mounted.
      case "$$*" in serve\ * | restore\ * | backup\ *--follow*)
        test -e /.started || install -o 2181 -m 700 -d /var/lib/coord /var/lib/coord-backup || true
      esac
      touch /.started
      exec coord entrypoint -- "$$@"
    - sh

services:
