# shellcheck shell=sh
# The main operating procedures on one local cluster. operations.rs replaces the ports, and runs this script with `sh -eu` in an empty directory.

# Start three nodes.
peers=127.0.0.1:7400,127.0.0.1:7401,127.0.0.1:7402
start() { # name, port, flags
  name=$1 port=$2; shift 2
  quorate serve --id "$name" --listen "127.0.0.1:$port" --data-dir "$name" "$@" >>"$name.log" 2>&1 &
  echo $! > "$name.pid"
}
ready() { until curl -sf "127.0.0.1:$1/readyz" >/dev/null; do sleep 0.1; done; }
stop() { kill -TERM "$(cat "$1.pid")"; while kill -0 "$(cat "$1.pid")" 2>/dev/null; do sleep 0.1; done; }

start n1 7400 --bootstrap-expect 3 --peers $peers
start n2 7401 --bootstrap-expect 3 --peers $peers
start n3 7402 --bootstrap-expect 3 --peers $peers
ready 7400; ready 7401; ready 7402
quorate member list --addr 127.0.0.1:7401
curl -sf -X PUT -d hello 127.0.0.1:7402/v1/kv/greeting

# Perform a rolling restart.
for node in 1 2 3; do
  stop n$node
  start n$node 740$((node - 1)) --bootstrap-expect 3 --peers $peers
  ready 740$((node - 1))
done
quorate status --addr 127.0.0.1:7400
quorate doctor --addr 127.0.0.1:7400 --data-dir n1

# Replace a failed node.
kill -9 "$(cat n3.pid)"
start n4 7403
until curl -sf 127.0.0.1:7403/livez >/dev/null; do sleep 0.1; done
quorate member replace n3 127.0.0.1:7403 --addr 127.0.0.1:7400
quorate member list --addr 127.0.0.1:7400
curl -sf 127.0.0.1:7403/v1/kv/greeting | grep -q hello

# Replace a failed disk.
kill -9 "$(cat n2.pid)"
while curl -sf 127.0.0.1:7401/livez >/dev/null; do sleep 0.1; done
rm -r n2
start n2 7401 --bootstrap-expect 3 --peers $peers
until curl -sf 127.0.0.1:7401/livez >/dev/null; do sleep 0.1; done
ready 7400
quorate member replace n2 --addr 127.0.0.1:7400
curl -sf 127.0.0.1:7401/v1/kv/greeting | grep -q hello

# Back up and restore.
quorate backup create backup.qbk --addr 127.0.0.1:7401
quorate backup verify backup.qbk
curl -sf -X PUT -d ruined 127.0.0.1:7401/v1/kv/greeting
quorate backup restore backup.qbk --data-dir r1 --id r1 --engine disk
start r1 7404 --engine disk
ready 7404
start r2 7405 --join 127.0.0.1:7404
ready 7405
curl -sf 127.0.0.1:7405/v1/kv/greeting | grep -q hello
curl -sf 127.0.0.1:7400/v1/kv/greeting | grep -q ruined
stop r2; stop r1
curl -sf -X PUT -d hello 127.0.0.1:7400/v1/kv/greeting

# Recover from the loss of the majority.
kill -9 "$(cat n2.pid)" "$(cat n4.pid)"
stop n1
quorate recover --data-dir n1 --dry-run
quorate recover --data-dir n1 --yes
start n1 7400
ready 7400
curl -sf 127.0.0.1:7400/v1/kv/greeting | grep -q hello
rm -r n2
start n2 7401 --join 127.0.0.1:7400
start n5 7402 --join 127.0.0.1:7400
ready 7401; ready 7402
until [ "$(quorate member list --addr 127.0.0.1:7400 | grep -cE 'follower|leader')" = 3 ]; do sleep 0.1; done
quorate member list --addr 127.0.0.1:7401
stop n1; stop n2; stop n5
