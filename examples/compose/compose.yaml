# Three servers and a client agent, without access control: the ports are open to this machine only.
# Build the image `lictor` from dist/Containerfile, or name another in LICTOR_IMAGE. Then:
#   docker compose -f examples/compose/compose.yaml up --wait
#   dig @127.0.0.1 -p 8600 +short web.service.consul SRV
name: lictor

x-agent: &agent
  image: ${LICTOR_IMAGE:-lictor}
  restart: unless-stopped
  read_only: true
  healthcheck:
    test: [CMD, curl, --fail, --silent, http://127.0.0.1:8500/v1/agent/ready]
    interval: 2s
    retries: 30

x-server: &server
  <<: *agent
  command: agent -server -bootstrap-expect=3 -retry-join=server1 -retry-join=server2 -retry-join=server3

services:
  server1:
    <<: *server
    hostname: server1
    volumes: [server1:/var/lib/lictor]
  server2:
    <<: *server
    hostname: server2
    volumes: [server2:/var/lib/lictor]
  server3:
    <<: *server
    hostname: server3
    volumes: [server3:/var/lib/lictor]
  client:
    <<: *agent
    hostname: client
    command: agent -ui -client=0.0.0.0 -retry-join=server1 -retry-join=server2 -retry-join=server3
    environment:
      # A service to look up: the web UI itself.
      CONSUL_LOCAL_CONFIG: >-
        {"service": {"name": "web", "port": 8500, "check": {"http": "http://127.0.0.1:8500/ui/", "interval": "5s"}}}
    volumes: [client:/var/lib/lictor]
    ports:
      - 127.0.0.1:8500:8500
      - 127.0.0.1:8600:8600/tcp
      - 127.0.0.1:8600:8600/udp

volumes:
  server1:
  server2:
  server3:
  client:
