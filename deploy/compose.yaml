# Three nodes on one host, for evaluation. Run in this directory:
#   ./compose-setup.sh           # creates the cluster secret and an API token
#   docker compose up            # uses the image from `cargo xtask release`; --build builds it
# The addresses are fixed, because BATON_PEERS must stay valid after a restart.
x-node: &node
  build: {context: .., dockerfile: deploy/Dockerfile}
  image: baton:0.10.0
  read_only: true
  restart: unless-stopped
  stop_grace_period: 15s
  secrets: [baton_secret, baton_principals]

x-env: &env
  BATON_PEERS: "1=10.76.0.11:7700,2=10.76.0.12:7700,3=10.76.0.13:7700"
  BATON_SECRET_FILE: /run/secrets/baton_secret
  BATON_PRINCIPALS: /run/secrets/baton_principals
  # These nodes do not use TLS, so their ports are published on loopback only.
  BATON_INSECURE: "true"

services:
  baton-1:
    <<: *node
    environment: {<<: *env, BATON_NODE_ID: "1", BATON_HTTP: "10.76.0.11:7600", BATON_PEER: "10.76.0.11:7700"}
    ports: ["127.0.0.1:7600:7600"]
    networks: {baton: {ipv4_address: 10.76.0.11}}
    volumes: ["node-1:/var/lib/baton"]
  baton-2:
    <<: *node
    environment: {<<: *env, BATON_NODE_ID: "2", BATON_HTTP: "10.76.0.12:7600", BATON_PEER: "10.76.0.12:7700"}
    ports: ["127.0.0.1:7601:7600"]
    networks: {baton: {ipv4_address: 10.76.0.12}}
    volumes: ["node-2:/var/lib/baton"]
  baton-3:
    <<: *node
    environment: {<<: *env, BATON_NODE_ID: "3", BATON_HTTP: "10.76.0.13:7600", BATON_PEER: "10.76.0.13:7700"}
    ports: ["127.0.0.1:7602:7600"]
    networks: {baton: {ipv4_address: 10.76.0.13}}
    volumes: ["node-3:/var/lib/baton"]

networks:
  baton:
    ipam: {config: [{subnet: 10.76.0.0/24}]}
volumes: {node-1: {}, node-2: {}, node-3: {}}
secrets:
  baton_secret: {file: ./secret}
  baton_principals: {file: ./principals}
