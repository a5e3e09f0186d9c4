# Three nodes on one machine: docker compose -f examples/deploy/compose.yaml up -d
# They wait for their first app: `moonclave help containers/docker-compose` has the commands.
name: moonclave

x-node: &node
  image: moonclave:1.2.0
  pull_policy: never
  entrypoint:
    - moonclave
    - start
    - --addr=0.0.0.0:5001
    - --http-port=9091
    - --data=/data/node
    - --peers=n1=n1:5001,n2=n2:5001,n3=n3:5001
  environment:
    MOONCLAVE_SECRET_FILE: /secret/cluster.secret
  depends_on:
    secret: { condition: service_completed_successfully }
  restart: unless-stopped
  stop_grace_period: 30s
  cap_drop: [ALL]

services:
  # Builds the image, and makes the cluster's secret at the first start.
  secret:
    image: moonclave:1.2.0
    pull_policy: build
    build: { context: ../.., dockerfile: scripts/package/Dockerfile }
    entrypoint: [sh, -c, "test -s /secret/cluster.secret || moonclave secret >/secret/cluster.secret"]
    volumes: ["secret:/secret"]
  n1:
    <<: *node
    command: [--id=n1, "--advertise=n1:5001"]
    ports: ["127.0.0.1:9091:9091"]
    volumes: ["n1:/data", "secret:/secret:ro"]
  n2:
    <<: *node
    command: [--id=n2, "--advertise=n2:5001"]
    ports: ["127.0.0.1:9092:9091"]
    volumes: ["n2:/data", "secret:/secret:ro"]
  n3:
    <<: *node
    command: [--id=n3, "--advertise=n3:5001"]
    ports: ["127.0.0.1:9093:9091"]
    volumes: ["n3:/data", "secret:/secret:ro"]

volumes: { secret: {}, n1: {}, n2: {}, n3: {} }
