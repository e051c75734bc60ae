# Three nodes on one machine, with a cluster secret, an admin token, and TLS between the nodes.
#
#   docker compose -f dist/docker/compose.yaml up --build --detach
#   docker compose -f dist/docker/compose.yaml run --rm setup 'cat admin.token'
#
# Only `setup` sees the CA's key and the admin token. It gives each node a volume with its own files.
# Clients connect to ports 6379 to 6381, and the console is at http://localhost:8379/.
name: peerage

x-node: &node
  image: peerage
  pull_policy: never
  restart: on-failure
  stop_grace_period: 1m
  depends_on:
    setup:
      condition: service_completed_successfully
  healthcheck:
    # This route needs no token, and the image has no HTTP client.
    test:
      - CMD
      - bash
      - -ec
      - |
        exec 3<>/dev/tcp/127.0.0.1/8379
        printf 'GET /health/ready HTTP/1.0\r\n\r\n' >&3
        grep -q '^HTTP/1.[01] 200' <&3
    interval: 5s
    start_period: 1m

x-settings: &settings
  PEERAGE_SEED: n1:7379,n2:7379,n3:7379
  # The default assumes that a node has the machine to itself.
  PEERAGE_MEMORY_BYTES: 1GiB
  PEERAGE_CLUSTER_SECRET_FILE: /etc/peerage/cluster.secret
  PEERAGE_TOKENS_FILE: /etc/peerage/tokens
  PEERAGE_TLS_CA_FILE: /etc/peerage/ca.crt
  # The ports are published on loopback only, so clients may do without TLS.
  PEERAGE_TLS_CLIENT_MODE: optional

services:
  setup:
    image: peerage
    pull_policy: build
    build:
      context: ../..
      dockerfile: dist/docker/Dockerfile
    working_dir: /etc/peerage
    # A new volume belongs to root.
    user: root
    volumes:
      - credentials:/etc/peerage
      - n1-credentials:/etc/peerage/nodes/n1
      - n2-credentials:/etc/peerage/nodes/n2
      - n3-credentials:/etc/peerage/nodes/n3
    entrypoint: [sh, -ec]
    command:
      - |
        umask 077
        [ -e cluster.secret ] || peerage secret cluster.secret
        [ -s admin.token ] || peerage token create admin --role admin --tokens-file tokens >admin.token
        peerage certs create n1 n2 n3 --dir . --renew
        for node in n1 n2 n3; do
          cp cluster.secret tokens ca.crt $$node.crt $$node.key nodes/$$node
        done
        chown -R 10001:10001 nodes

  n1:
    <<: *node
    environment:
      <<: *settings
      PEERAGE_NODE_ID: n1
      PEERAGE_ADVERTISE_HOST: n1
      PEERAGE_TLS_CERT_FILE: /etc/peerage/n1.crt
      PEERAGE_TLS_KEY_FILE: /etc/peerage/n1.key
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:8379:8379"]
    volumes: [n1-credentials:/etc/peerage:ro, n1:/var/lib/peerage]

  n2:
    <<: *node
    environment:
      <<: *settings
      PEERAGE_NODE_ID: n2
      PEERAGE_ADVERTISE_HOST: n2
      PEERAGE_TLS_CERT_FILE: /etc/peerage/n2.crt
      PEERAGE_TLS_KEY_FILE: /etc/peerage/n2.key
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:8380:8379"]
    volumes: [n2-credentials:/etc/peerage:ro, n2:/var/lib/peerage]

  n3:
    <<: *node
    environment:
      <<: *settings
      PEERAGE_NODE_ID: n3
      PEERAGE_ADVERTISE_HOST: n3
      PEERAGE_TLS_CERT_FILE: /etc/peerage/n3.crt
      PEERAGE_TLS_KEY_FILE: /etc/peerage/n3.key
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:8381:8379"]
    volumes: [n3-credentials:/etc/peerage:ro, n3:/var/lib/peerage]

volumes:
  credentials:
  n1-credentials:
  n2-credentials:
  n3-credentials:
  n1:
  n2:
  n3:
