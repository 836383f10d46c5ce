# A three-node test cluster on one machine. To survive a machine failure, use three
# machines with deploy/kubernetes or bsmtpd.service.
#
#   docker compose -f deploy/compose.yaml build
#   docker compose -f deploy/compose.yaml run --rm n1 cluster init
#   docker compose -f deploy/compose.yaml up -d n1
#   export BSMTPD_TOKEN=$(docker compose -f deploy/compose.yaml exec n1 bsmtpd cluster token --uses 2)
#   docker compose -f deploy/compose.yaml up -d
#   docker compose -f deploy/compose.yaml exec n1 bsmtpd cluster status
#
# The token is needed only to join. A node that loses its volume, including n1, does not
# start. Run "bsmtpd cluster remove NODE" on another node, then join it again. A removed
# node that still has its volume exits with code 78 at every start, so stop its container.
name: bsmtpd

x-node: &node
  image: bsmtpd:2.0.0
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  restart: on-failure
  stop_grace_period: 60s # let sessions finish
  ulimits:
    nofile: 65536

x-environment: &environment
  BSMTPD_SMTPD_LISTEN: 0.0.0.0:2525
  BSMTPD_API_ADDRESS: 0.0.0.0:8025
  # To enable RADIUS: export RADIUS_SECRET=$(openssl rand -hex 16)
  # Any client address is allowed, but the ports are published only on loopback.
  BSMTPD_LOGIN_RADIUS_LISTEN: ${RADIUS_SECRET:+0.0.0.0:18130}
  BSMTPD_LOGIN_RADIUS_CLIENTS: "[{network: 0.0.0.0/0, secret: ${RADIUS_SECRET:-off}}]"
  BSMTPD_NODE_CLUSTER_LISTEN: 0.0.0.0:2600

services:
  n1:
    <<: *node
    environment:
      <<: *environment
      BSMTPD_NODE_NAME: n1
      BSMTPD_NODE_HOSTNAME: n1.bsmtpd.example
      BSMTPD_NODE_CLUSTER_ADVERTISE: n1:2600
    volumes: [n1:/var/lib/bsmtpd]
    ports: ["127.0.0.1:2525:2525", "127.0.0.1:8025:8025", "127.0.0.1:18130:18130/udp"]
  n2:
    <<: *node
    command: [serve, --join, "n1:2600"]
    environment:
      <<: *environment
      BSMTPD_NODE_NAME: n2
      BSMTPD_NODE_HOSTNAME: n2.bsmtpd.example
      BSMTPD_NODE_CLUSTER_ADVERTISE: n2:2600
      BSMTPD_TOKEN: ${BSMTPD_TOKEN:-}
    volumes: [n2:/var/lib/bsmtpd]
    ports: ["127.0.0.1:2526:2525", "127.0.0.1:8026:8025", "127.0.0.1:18131:18130/udp"]
  n3:
    <<: *node
    command: [serve, --join, "n1:2600"]
    environment:
      <<: *environment
      BSMTPD_NODE_NAME: n3
      BSMTPD_NODE_HOSTNAME: n3.bsmtpd.example
      BSMTPD_NODE_CLUSTER_ADVERTISE: n3:2600
      BSMTPD_TOKEN: ${BSMTPD_TOKEN:-}
    volumes: [n3:/var/lib/bsmtpd]
    ports: ["127.0.0.1:2527:2525", "127.0.0.1:8027:8025", "127.0.0.1:18132:18130/udp"]

volumes:
  n1:
  n2:
  n3:
