# Five replicas and a client that loads the sample and runs a script against them:
#
#   docker compose up --build            (or docker-compose)
#   docker compose run --rm client kvctl status
#   docker compose up --scale client=3 client
x-replica: &replica
  image: kvd:local
  # Not for ever: one that was removed from the cluster (exit code 6) starts no more.
  restart: on-failure:5
  stop_grace_period: 10s
  # Whether it takes requests, for the client below waits for that. Nothing here replaces a replica that does not.
  healthcheck:
    test: ["CMD", "node", "/app/packages/kvd/dist/health.js", "/readyz"]
    interval: 3s
    timeout: 5s
    retries: 5
    start_period: 30s

x-environment: &environment
  KVD_PEERS: 1=kvd1:15000,2=kvd2:15000,3=kvd3:15000,4=kvd4:15000,5=kvd5:15000
  # The ports are published on loopback only. To add TLS and tokens, see docs/deploy/docker-tls.yaml.
  KVD_INSECURE: "true"
  # Set on the host to try chaos: KVD_CHAOS_FAIL_RATE=0.05 docker compose up
  KVD_CHAOS_FAIL_RATE: ${KVD_CHAOS_FAIL_RATE:-}
  KVD_CHAOS_ROLES: ${KVD_CHAOS_ROLES:-}
  KVD_LOG_LEVEL: ${KVD_LOG_LEVEL:-info}

services:
  kvd1:
    <<: *replica
    # The others take the same image. If each built it, they would get into each other's way.
    build: .
    environment:
      <<: *environment
      KVD_ID: 1
    ports: ["127.0.0.1:15000:15000"]
    volumes: ["kvd1:/data"]
  kvd2:
    <<: *replica
    environment:
      <<: *environment
      KVD_ID: 2
    ports: ["127.0.0.1:15001:15000"]
    volumes: ["kvd2:/data"]
  kvd3:
    <<: *replica
    environment:
      <<: *environment
      KVD_ID: 3
    ports: ["127.0.0.1:15002:15000"]
    volumes: ["kvd3:/data"]
  kvd4:
    <<: *replica
    environment:
      <<: *environment
      KVD_ID: 4
    ports: ["127.0.0.1:15003:15000"]
    volumes: ["kvd4:/data"]
  kvd5:
    <<: *replica
    environment:
      <<: *environment
      KVD_ID: 5
    ports: ["127.0.0.1:15004:15000"]
    volumes: ["kvd5:/data"]

  # Ends with 0 when everything was loaded and every EXPECT of the script held.
  client:
    image: kvd:local
    depends_on:
      kvd1: { condition: service_healthy }
      kvd2: { condition: service_healthy }
      kvd3: { condition: service_healthy }
      kvd4: { condition: service_healthy }
      kvd5: { condition: service_healthy }
    environment:
      KVCTL_ENDPOINTS: kvd1:15000,kvd2:15000,kvd3:15000,kvd4:15000,kvd5:15000
    entrypoint: []
    command: ["sh", "-ec", "kvctl load data/sample.jsonl && kvctl run data/scripts/shared.kvd"]
    healthcheck:
      disable: true

volumes:
  kvd1:
  kvd2:
  kvd3:
  kvd4:
  kvd5:
