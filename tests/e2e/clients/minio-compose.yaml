# Services in the forms that Compose files for MinIO's image commonly have. `x-port` is the S3 port, and `x-buckets`
# lists the buckets that the service creates.
x-environment: &environment
  MINIO_ROOT_USER: ada
  MINIO_ROOT_PASSWORD: correct-horse

services:
  plain:
    command: server /data --console-address ":9001"
    environment: *environment
    healthcheck:
      test: [CMD, mc, ready, local]
  shell:
    entrypoint: sh
    command: -c 'mkdir -p /data/uploads /data/logs && minio server --address ":9000" --console-address ":9001" /data'
    environment: { <<: *environment, MINIO_DEFAULT_BUCKETS: listed }
    healthcheck:
      test: [CMD, curl, -f, "http://localhost:9000/minio/health/live"]
    x-buckets: [listed, logs, uploads]
  entry-script:
    entrypoint: [/bin/sh, -c, "mkdir -p /export/first && exec /usr/bin/docker-entrypoint.sh minio server /export"]
    environment: { <<: *environment, MINIO_CONSOLE_ADDRESS: ":9090" }
    healthcheck:
      test: curl -sI http://localhost:9090/minio/health/live | grep -q 200 || exit 1
    x-buckets: [first]
  other-ports:
    entrypoint: bash -c 'mkdir -p /data/part{1..2} && /opt/bin/minio server /data --address=:9004 --console-address :9002'
    environment: *environment
    user: "1000"
    healthcheck:
      test: [CMD-SHELL, "timeout 5s bash -c ':> /dev/tcp/127.0.0.1/9002' || exit 1"]
    x-port: 9004
    x-buckets: [part1, part2]
  background:
    entrypoint: >
      /bin/sh -c "minio server /data & trap 'kill $$!; wait; exit 0' TERM;
      until mc alias set my-store http://localhost:9000 $$MINIO_ROOT_USER $$MINIO_ROOT_PASSWORD; do sleep 1; done;
      mc mb --ignore-existing my-store/made; wait"
    environment: *environment
    healthcheck:
      test: [CMD-SHELL, "mc config host add health http://127.0.0.1:9000 ada correct-horse --api S3v4 && mc ready health"]
    x-buckets: [made]
  seeded:
    entrypoint: >
      /bin/sh -ec "minio server /data & trap 'kill $$!; wait; exit 0' TERM;
      mc ping local --exit; mc alias set local http://localhost:9000 ada correct-horse;
      mc ls local/assets || mc mb --with-lock local/assets; mc anonymous set download local/assets/public;
      mc cp --recursive /usr/share/doc/quorate/ local/assets/public; mc mb -p local/done; wait"
    environment: *environment
    healthcheck:
      test: mc ping local --count 1 && curl -f http://localhost:9000/assets/public/copyright >/dev/null
    x-buckets: [assets, done]
