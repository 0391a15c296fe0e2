#!/bin/sh
# Fail-over for Redis or Valkey. `redis.sh run` starts the sidecar with these settings:
#
#   ELECTION       the election's path, such as /redis/primary
#   NAME           this Redis's IP:PORT
#   TIMEOUT        the sidecar's --timeout in seconds; 10 by default
#   REDISCLI_AUTH  Redis's password, if it has one
#
# `coord failover redis run --help` names the variables for an ACL user, TLS and the pidfile.
exec coord failover redis "$@" "$ELECTION" --data "$NAME" --timeout "${TIMEOUT:-10}s"
