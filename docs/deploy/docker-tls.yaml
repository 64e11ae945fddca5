# TLS and tokens for the replicas of docker-compose.yml. One certificate serves all replicas of a machine. The user 1000
# of the containers must be able to read it: if your user ID is another, run `sudo chown 1000 tls/kvd1.key` after
# copying the key. Run these commands in the checkout:
#
#   bin/kvctl cert create --dir ca --hosts kvd1 --also kvd2,kvd3,kvd4,kvd5,127.0.0.1
#   mkdir tls
#   cp ca/ca.pem ca/kvd1.pem ca/kvd1.key tls/
#   cp docs/deploy/docker-tls.yaml docker-compose.override.yml
#   docker compose up --build --detach
#
# Then enable authentication:
#
#   docker compose exec -T kvd1 kvctl auth enable > admin.token
#   docker compose run --rm -e KVCTL_TOKEN="$(cat admin.token)" client kvctl status
#
# Git and Docker ignore the keys and tokens in the checkout, so they reach neither a commit nor an image.
x-tls: &tls
  environment:
    KVD_TLS_CERT: /tls/kvd1.pem
    KVD_TLS_KEY: /tls/kvd1.key
    KVD_TLS_CA: /tls/ca.pem
    KVD_INSECURE: "false"
    KVCTL_TLS_CA: /tls/ca.pem
    # Until authentication is enabled, the replicas serve other containers only if they have a certificate.
    KVCTL_TLS_CERT: /tls/kvd1.pem
    KVCTL_TLS_KEY: /tls/kvd1.key
  volumes: ["./tls:/tls:ro"]
services: { kvd1: *tls, kvd2: *tls, kvd3: *tls, kvd4: *tls, kvd5: *tls, client: *tls }
