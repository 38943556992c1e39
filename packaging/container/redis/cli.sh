#!/bin/sh
# Debian's redis-cli does not know the password variable of Valkey's client.
[ -z "${VALKEYCLI_AUTH:-}" ] || export REDISCLI_AUTH="$VALKEYCLI_AUTH"
exec /usr/bin/redis-cli "$@"
