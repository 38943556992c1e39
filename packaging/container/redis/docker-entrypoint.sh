#!/bin/bash
# Accepts the same commands as the images of Redis and Valkey: bare options, a configuration file, or any program.
# Without a command, it also applies the variables and files of Redis Stack and Bitnami, as those images do.
set -euf

options=()
owner=999
group=999

fail() {
  echo "error: $*" >&2
  exit 2
}

# Sets `value` to Bitnami's variable REDIS_$1 or VALKEY_$1, or to the contents of the file that a variable with the suffix _FILE names.
# Returns false if the value is empty.
variable() {
  local name file
  for name in "REDIS_$1" "VALKEY_$1"; do
    file=${name}_FILE
    value=${!name:-}
    if [ -n "${!file:-}" ]; then
      value=$(cat "${!file}") || value=
      [ -n "$value" ] || fail "$file is ${!file}, which is empty or unreadable; fix the file, or unset the variable"
    fi
    [ -z "$value" ] || return 0
  done
  return 1
}

# Passes Bitnami's variable $1, if it is set, as the directive $2.
pass() {
  if variable "$1"; then options+=("--$2" "$value"); fi
}

is_enabled() {
  variable "$1" && [[ ${value,,} =~ ^(yes|true|1)$ ]]
}

add_bitnami_files() {
  local file
  if [ -d /bitnami ]; then
    dir=/bitnami/redis/data
    [ ! -d /bitnami/valkey ] || dir=/bitnami/valkey/data
    # Bitnami's image must still be able to write to the volume.
    owner=1001 group=0
    options+=(--appendonly yes)
  fi
  for file in /opt/bitnami/{redis/mounted-etc/redis,valkey/mounted-etc/valkey}.conf; do
    [ ! -f "$file" ] || options+=(--include "$file")
  done
}

# The server refuses the directives that it cannot honour, with advice.
add_bitnami_variables() {
  pass PORT_NUMBER port
  pass AOF_ENABLED appendonly
  pass ACLFILE aclfile
  if variable RDB_POLICY; then options+=(--save '' --save "${value//#/ }"); fi
  if variable ALLOW_REMOTE_CONNECTIONS && ! is_enabled ALLOW_REMOTE_CONNECTIONS; then options+=(--bind 127.0.0.1 -::1); fi
  if variable DISABLE_COMMANDS; then options+=(--rename-command "$value" ''); fi
  if variable REPLICATION_MODE && [[ $value = slave || $value = replica ]]; then options+=(--replicaof primary 6379); fi
  if variable USER && [ "$value" != default ] && [ $owner = 1001 ]; then
    fail "REDIS_USER is not supported; define the user in an ACL file, and set REDIS_ACLFILE"
  fi
  pass PASSWORD requirepass
  pass REQUIREPASS requirepass
  if is_enabled TLS_ENABLED; then
    local tls_port=6379 port=6379
    if variable TLS_PORT_NUMBER || variable TLS_PORT; then tls_port=$value; fi
    if variable PORT_NUMBER; then port=$value; fi
    [ "$port" != "$tls_port" ] || port=0
    options+=(--port "$port" --tls-port "$tls_port")
    pass TLS_CERT_FILE tls-cert-file
    pass TLS_KEY_FILE tls-key-file
    pass TLS_KEY_FILE_PASS tls-key-file-pass
    pass TLS_CA_FILE tls-ca-cert-file
    pass TLS_AUTH_CLIENTS tls-auth-clients
  fi
  local file
  variable OVERRIDES_FILE || value=
  for file in /opt/bitnami/{redis,valkey}/mounted-etc/overrides.conf "$value"; do
    [ ! -f "$file" ] || options+=(--include "$file")
  done
}

dir=.
# shellcheck disable=SC2086 # All of these images split their variables into words.
case "$#:${1:-}" in
  0: | 1:redis-server | 1:redis-stack-server | 1:/entrypoint.sh | *:/opt/bitnami/scripts/*/run.sh | *:/run.sh)
    [ ! -f /redis-stack.conf ] || options+=(--include /redis-stack.conf)
    add_bitnami_files
    add_bitnami_variables
    if variable DATA_DIR; then dir=$value; fi
    if [ "$dir" != . ]; then
      # The image of Redis ignores these variables, and keeps its data in the working directory.
      for file in dump.rdb appendonly.aof appendonlydir quorate; do
        [ ! -e "$file" ] || [ "$dir" -ef . ] ||
          fail "$PWD/$file would be ignored, because the data directory is $dir; unset REDIS_DATA_DIR, or move the data"
      done
      mkdir -p "$dir"
      options+=(--dir "$dir")
    fi
    set -- redis-server "${options[@]}" ${REDIS_ARGS:-} ${REDIS_EXTRA_FLAGS:-} "${@:2}"
    ;;
  *:-* | *:*.conf) set -- redis-server "$@" ;;
esac

case ${1##*/} in
  redis-server | valkey-server) ;;
  *) exec "$@" ;;
esac

# Valkey's image appends this variable to every command.
# shellcheck disable=SC2086
set -- "$@" ${VALKEY_EXTRA_FLAGS:-}

# As in both images, other users can't read the data unless the operator has chosen a umask.
[ "$(umask)" != 0022 ] || umask 0077

if [ "$(id -u)" = 0 ]; then
  # Without the capabilities to change the user or the files' owner, the server must remain root.
  as_owner=(setpriv --reuid "$owner" --regid "$group" --clear-groups)
  if "${as_owner[@]}" true && find "$dir" ! -user "$owner" -exec chown --no-dereference "$owner" {} +; then
    exec "${as_owner[@]}" "$@"
  fi
  echo "warning: cannot switch to user $owner, so the server runs as root" >&2
fi
exec "$@"
