# One member and one proxy, for each host of a cluster. docs/containers.md is the guide.
name: pgfo-host

x-container: &container
  image: ${PGFO_IMAGE:-pgfo}
  # The image is built or loaded on the host. A public one of the same name must not replace it.
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  member:
    <<: *container
    hostname: ${PGFO_NAME:?set it to the name of this member}
    shm_size: 256mb
    tmpfs: [/tmp]
    stop_grace_period: 30s
    env_file: .env
    environment:
      PGFO_SECRET: ${PGFO_SECRET:?set it to the same random value on every host}
      PGFO_STOP_TIMEOUT: 25s
    volumes: ["member:/var/lib/postgresql"]
    # Docker's ports bypass the host's firewall, so they are published at only one address.
    ports:
      - ${PGFO_ADDRESS:?set it to the IP address of this host in the network of the members}:5432:5432
      - ${PGFO_ADDRESS}:7654-7655:7654-7655
      - ${PGFO_ADDRESS}:8008:8008

  proxy:
    <<: *container
    command: [proxy]
    environment:
      PGFO_MEMBERS: ${PGFO_MEMBERS:?list the data members as NAME=HOST}
      PGFO_TIMING:
      POSTGRES_USER:
    ports: ["${PGFO_ADDRESS}:${PGFO_PORT:-5000}:5432"]

volumes:
  member:
