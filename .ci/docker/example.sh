#!/usr/bin/env bash
# The step `example` of .ci/docker/run: runs the commands of the manual's Compose application.
set -euo pipefail
. "$(dirname "$0")/../lib/isolated.sh"
ln -s "$(dirname "$0")/../../examples" examples
mkdir -p ~/.docker/cli-plugins
ln -s "$(command -v docker-compose)" ~/.docker/cli-plugins/docker-compose
dockerd --host "$DOCKER_HOST" >engine.log 2>&1 &
await "Docker runs" docker info
expect "it has the image" docker load --input "$tools/containers/lictor.tar"

# run_block NUMBER: runs a block of the page in this shell, which keeps its variables.
run_block() {
  local command commands
  commands=$(block docker-sync.md 'An application in Compose' "$1")
  while read -r -u 3 command; do
    expect "$command" eval "$command"
  done 3<<<"$commands"
}

# has_replicas COUNT: that many run, DNS has exactly their addresses, and the catalog has no others.
has_replicas() {
  local running
  running=$(docker compose ps --quiet api | xargs docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' | sort)
  [[ $(wc -l <<<"$running") == "$1" && $(dig @127.0.0.1 -p 8600 +short +tcp api.service.consul | sort) == "$running" ]] &&
    [[ $(curl --silent http://127.0.0.1:8500/v1/catalog/service/api | grep -o '"ServiceID"' | wc -l) == "$1" ]]
}

number=0
for count in 3 6 2; do
  run_block $((number += 1))
  await "DNS has the $count replicas" has_replicas "$count"
  replicas=$(docker compose ps --quiet api | cut -c 1-12 | paste -sd '|')
  expect "the caller reaches one of them" prints "users from ($replicas)" docker compose run --rm caller
done
run_block 4
expect "no container is left" prints '^$' docker ps --all --quiet
