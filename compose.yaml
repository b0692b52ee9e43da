# Two databases, a witness that keeps WAL, and one port that leads to the primary. docs/containers.md is the guide.
name: pgfo

x-container: &container
  image: ${PGFO_IMAGE:-pgfo}
  # The service `secret` builds the image, which is in no registry.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-member: &member
  <<: *container
  restart: unless-stopped
  shm_size: 256mb
  tmpfs: [/tmp]
  stop_grace_period: 30s
  depends_on:
    secret: { condition: service_completed_successfully }
  environment:
    PGFO_MEMBERS: node1,node2
    PGFO_WITNESSES: witness
    PGFO_SECRET_FILE: /run/secrets/pgfo/secret
    PGFO_STOP_TIMEOUT: 25s
    POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:-}
    PGFO_GENERATED_PASSWORD: /run/secrets/postgres/password
    # Under their own names, these variables would hide those of an `env_file`.
    PGFO_DEFAULT_POSTGRES_USER: ${POSTGRES_USER:-}
    PGFO_DEFAULT_POSTGRES_DB: ${POSTGRES_DB:-}
    PGFO_DEFAULT_POSTGRES_INITDB_ARGS: ${POSTGRES_INITDB_ARGS:-}
    PGFO_DEFAULT_POSTGRES_INITDB_WALDIR: ${POSTGRES_INITDB_WALDIR:-}
    PGFO_DEFAULT_POSTGRES_HOST_AUTH_METHOD: ${POSTGRES_HOST_AUTH_METHOD:-}
    # These variables apply only while all volumes are empty.
    PGFO_RESTORE_FROM: ${PGFO_RESTORE_FROM:-}
    PGFO_RESTORE_TO: ${PGFO_RESTORE_TO:-}
    PGFO_RESTORE_TIMELINE: ${PGFO_RESTORE_TIMELINE:-}

services:
  # Generates the secret of the cluster and the superuser's password at the first start, and exits.
  secret:
    <<: *container
    build:
      context: .
      dockerfile: dist/container/Containerfile
      args:
        BASE: ${PGFO_BASE:-docker.io/library/postgres:18-trixie}
        PREVIOUS: ${PGFO_PREVIOUS:-}
    healthcheck: { disable: true }
    working_dir: /var/lib/postgresql
    command: [sh, -ec, "for file in secret /backup/password; do test -s $$file || head -c 24 /dev/urandom | base64 | tr +/ _- > $$file; done"]
    # A new volume gets the permissions of its mount point, and the image has only these two writable ones.
    volumes: ["secret:/var/lib/postgresql", "password:/backup"]
    network_mode: none

  node1:
    <<: *member
    hostname: node1
    volumes: ["node1:/var/lib/postgresql", "secret:/run/secrets/pgfo:ro", "password:/run/secrets/postgres:ro"]

  node2:
    <<: *member
    hostname: node2
    volumes: ["node2:/var/lib/postgresql", "secret:/run/secrets/pgfo:ro", "password:/run/secrets/postgres:ro"]

  witness:
    <<: *member
    hostname: witness
    volumes: ["witness:/var/lib/postgresql", "secret:/run/secrets/pgfo:ro"]

  proxy:
    <<: *member
    command: [proxy]
    volumes: ["password:/run/secrets/postgres:ro"]
    ports: ["127.0.0.1:${PGFO_PORT:-5432}:5432"]

volumes:
  secret:
  password:
  node1:
  node2:
  witness:
