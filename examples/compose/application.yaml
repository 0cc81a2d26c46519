# A service with three replicas, and a caller that knows only its name. docs/docker-sync.md has the commands.
# The agent is for development: it has no access control, and keeps its data in memory.
name: lictor-application

x-lictor: &lictor
  image: ${LICTOR_IMAGE:-lictor}
  environment:
    CONSUL_HTTP_ADDR: agent:8500

services:
  agent:
    <<: *lictor
    hostname: agent
    command: agent -dev -client=0.0.0.0
    healthcheck:
      test: [CMD, curl, --fail, --silent, http://127.0.0.1:8500/v1/agent/ready]
      interval: 2s
      retries: 30
    ports:
      - 127.0.0.1:8500:8500
      - 127.0.0.1:8600:8600/tcp
      - 127.0.0.1:8600:8600/udp

  sync:
    <<: *lictor
    # The IDs of the instances begin with this name.
    hostname: compose
    command: sync docker -internal
    # It exits if Docker replaces this socket.
    restart: unless-stopped
    volumes: [/var/run/docker.sock:/var/run/docker.sock]
    depends_on:
      agent: {condition: service_healthy}

  # Any image would do: only the labels concern lictor. This one has a small web server.
  api:
    image: ${LICTOR_IMAGE:-lictor}
    entrypoint: [sh, -c, 'echo "users from $$(hostname)" >/tmp/users && exec busybox httpd -f -p 8080 -h /tmp']
    init: true
    user: nobody
    labels:
      SERVICE_8080_NAME: api
      SERVICE_8080_CHECK_HTTP: /users
    deploy:
      replicas: 3

  caller:
    <<: *lictor
    command: sidecar -http-proxy 4140 -- curl --fail --silent --show-error --retry 5 http://api.service.consul/users
    # It starts only with `docker compose run`.
    profiles: [caller]
