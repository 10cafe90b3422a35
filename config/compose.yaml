# A three-node cluster on one machine, which initializes itself. Run this command once in the directory of this file:
#
#     umask 077; cat > .env <<END
#     QUORATE_CLUSTER__SECRET=$(openssl rand -hex 32)
#     QUORATE_ROOT_ACCESS_KEY_ID=admin
#     QUORATE_ROOT_SECRET_ACCESS_KEY=$(openssl rand -hex 20)
#     END
#
# Then run `docker compose up --detach`. The S3 API listens on ports 9000, 9010 and 9020.

x-node: &node
  image: ${QUORATE_IMAGE:-quorate}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Shutdown waits up to 10 s for in-flight requests, and then performs a final fsync.
  stop_grace_period: 90s
  environment:
    QUORATE_CLUSTER__EXPECT: "3"
    QUORATE_CLUSTER__PEERS: n1:9002,n2:9002,n3:9002
    QUORATE_CLUSTER__SECRET: ${QUORATE_CLUSTER__SECRET:?see the first lines of compose.yaml}
    QUORATE_ROOT_ACCESS_KEY_ID: ${QUORATE_ROOT_ACCESS_KEY_ID:?see the first lines of compose.yaml}
    QUORATE_ROOT_SECRET_ACCESS_KEY: ${QUORATE_ROOT_SECRET_ACCESS_KEY:?see the first lines of compose.yaml}

services:
  n1:
    <<: *node
    hostname: n1
    ports: ["9000:9000"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    hostname: n2
    ports: ["9010:9000"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    hostname: n3
    ports: ["9020:9000"]
    volumes: ["n3:/data"]

volumes:
  n1:
  n2:
  n3:
