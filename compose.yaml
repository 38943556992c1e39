# Three nodes on this machine, to try Quorate: `make run`. Their ports are open to this machine only, which is why
# they may run without a password and without a cluster secret.
#
# The containers have the names, and the ports 4001 to 4003, that the README of raft-kv-example uses, so that its
# commands work as they are written.
x-node: &node
  image: localhost/quorate
  restart: unless-stopped
  stop_grace_period: 30s

x-settings: &settings
  QUORATE_BOOTSTRAP_EXPECT: "3"
  QUORATE_PEERS: n1:7400,n2:7400,n3:7400
  QUORATE_INSECURE: "true"
  # Clients on the host cannot resolve n1 to n3, so they must accept any node instead of looking for the leader.
  QUORATE_INITIAL_ALWAYS_PRIMARY: "true"

services:
  n1:
    <<: *node
    container_name: raftexample_node_1_1
    environment: { <<: *settings, QUORATE_ID: n1, QUORATE_ADVERTISE: n1 }
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:4001:7400"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    container_name: raftexample_node_2_1
    environment: { <<: *settings, QUORATE_ID: n2, QUORATE_ADVERTISE: n2 }
    ports: ["127.0.0.1:7401:7400", "127.0.0.1:4002:7400"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    container_name: raftexample_node_3_1
    environment: { <<: *settings, QUORATE_ID: n3, QUORATE_ADVERTISE: n3 }
    ports: ["127.0.0.1:7402:7400", "127.0.0.1:4003:7400"]
    volumes: ["n3:/data"]

volumes: { n1: {}, n2: {}, n3: {} }
