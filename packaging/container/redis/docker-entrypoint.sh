#!/bin/sh
# Accepts the same commands as the images of Redis and Valkey: bare options, a configuration file, or any program.
set -eu

case ${1:--} in
  -* | *.conf) set -- redis-server "$@" ;;
esac

case ${1##*/} in
  redis-server | valkey-server) ;;
  *) exec "$@" ;;
esac

# Valkey's image appends this variable, which may contain the password.
set -f
# shellcheck disable=SC2086
set -- "$@" ${VALKEY_EXTRA_FLAGS:-}

if [ "$(id -u)" = 0 ]; then
  # Without the capabilities to change the user or the files' owner, the server must remain root.
  if setpriv --reuid 999 --regid 999 --clear-groups true && find . ! -user 999 -exec chown --no-dereference 999 {} +; then
    exec setpriv --reuid 999 --regid 999 --clear-groups "$@"
  fi
  echo "warning: cannot switch to user 999, so the server runs as root" >&2
fi
exec "$@"
