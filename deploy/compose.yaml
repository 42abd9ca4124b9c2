# Three nodes on one machine. README.md in this folder shows how to build the image, and how to
# write the secret and the password into the file .env beside this one.
name: ringleader

x-node: &node
  image: ringleader
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  mem_limit: 2g # a node derives its own limits from this one
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  RINGLEADER_PEERS: node-1,node-2,node-3
  RINGLEADER_SECRET: ${RINGLEADER_SECRET:?write the output of `ringleader secret` into .env}
  RINGLEADER_PASSWORD: ${RINGLEADER_PASSWORD:?write a password for the clients into .env}
  RINGLEADER_HTTP_PORT: "26379"
  RINGLEADER_PEER_PORT: "16379"
  # On shared CPUs, the default of 150 ms causes needless elections.
  RINGLEADER_TIMING_ELECTION_MS: "500"
  # Cluster clients on this machine are sent to the published ports. Remove this line if your
  # cluster clients are containers in the nodes' network.
  RINGLEADER_ADVERTISED_CLIENT_HOST: 127.0.0.1

services:
  node-1:
    <<: *node
    hostname: node-1
    environment:
      <<: *environment
      RINGLEADER_CLIENT_PORT: "7001"
      RINGLEADER_LOCKS_PORT: "7301"
      RINGLEADER_SECOND_PORT: "7401" # Redis Cluster clients find this port by themselves
    ports:
      - "127.0.0.1:7001:7001"
      - "127.0.0.1:7201:26379"
      - "127.0.0.1:7301:7301"
      - "127.0.0.1:7401:7401"
    volumes: ["node-1:/data"]

  node-2:
    <<: *node
    hostname: node-2
    environment:
      <<: *environment
      RINGLEADER_CLIENT_PORT: "7002"
      RINGLEADER_LOCKS_PORT: "7302"
      RINGLEADER_SECOND_PORT: "7402"
    ports:
      - "127.0.0.1:7002:7002"
      - "127.0.0.1:7202:26379"
      - "127.0.0.1:7302:7302"
      - "127.0.0.1:7402:7402"
    volumes: ["node-2:/data"]

  node-3:
    <<: *node
    hostname: node-3
    environment:
      <<: *environment
      RINGLEADER_CLIENT_PORT: "7003"
      RINGLEADER_LOCKS_PORT: "7303"
      RINGLEADER_SECOND_PORT: "7403"
    ports:
      - "127.0.0.1:7003:7003"
      - "127.0.0.1:7203:26379"
      - "127.0.0.1:7303:7303"
      - "127.0.0.1:7403:7403"
    volumes: ["node-3:/data"]

volumes:
  node-1:
  node-2:
  node-3:
