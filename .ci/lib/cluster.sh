# shellcheck shell=bash disable=SC2029 # The commands for ssh are meant to be expanded here.
# Starts a secure cluster, and sends requests to it. An agent runs either on a machine of machines.sh, or as a process on loopback.

# shellcheck source=lib/machines.sh
. "$(dirname "${BASH_SOURCE[0]}")/machines.sh"

# The directory of `secure init`.
folder=secure
# For agents on loopback, by name: another program than `lictor`, and the flags of the first start.
declare -A agent_programs=() agent_flags=()

# start_cluster HOST...: creates a cluster with a server on each machine or loopback address, and waits until all vote.
start_cluster() {
  local host number=0 flags=("${@/#/-server=}")
  if is_machine "$1"; then flags+=(-installed=/etc/lictor.d); fi
  "${agent_programs[server1]-lictor}" secure init -folder="$folder" "${flags[@]}" >>secure.log
  for host; do start_server "$host" "server$((++number))"; done
  await "the servers vote" at_server has_voters $#
}

# start_server HOST DIRECTORY, which is in $folder. On loopback, that is also the agent's name.
start_server() {
  if is_machine "$1"; then
    ssh "$1" lictor secure install -replace "../$folder/$2" >>secure.log && start_agent "$1"
  else
    start_agent "$2" -bind="$1" -client="$1"
  fi
}

# add_client NAME [AGENT_FLAG...]: starts a new client agent, and waits until it has joined. On loopback, its API has the default address.
add_client() {
  invite "$1"
  start_agent "$@"
  await "$1 has joined" api "catalog/node/$1" .Node
}

# invite NAME [FLAG...]: creates an invitation with these flags of `secure join-token`, and installs it.
invite() {
  local command
  command=$(lictor secure join-token -folder="$folder" -node="$1" "${@:2}")
  if is_machine "$1"; then
    ssh "$1" "$command -replace"
  else
    "${agent_programs[$1]-lictor}" secure join "${command##* }" -folder="$folder/$1"
  fi
} >>secure.log 2>&1

# start_agent NAME [FLAG...]: the flags are for an agent on loopback, and also apply to its restarts.
start_agent() {
  local flags
  if is_machine "$1"; then
    ssh "$1" systemctl enable --now lictor
  else
    read -ra flags <<<"${agent_flags[$1]:=${*:2}}"
    start_process "$1" "${agent_programs[$1]-lictor}" agent -node="$1" -config-dir="$folder/$1" -data-dir="data/$1" "${flags[@]}"
  fi
}

# Points this shell at the first server, with the management token.
load_environment() {
  # shellcheck source=/dev/null
  . "$folder/operator/env"
}

# at_server COMMAND...: runs one command in that environment.
at_server() (
  load_environment
  request_machine='' "$@"
)

# operator COMMAND...: runs a command with the management token. The other programs of a test get narrower ones.
operator() { CONSUL_HTTP_TOKEN=$(management_token) "$@"; }
management_token() { echo "${CONSUL_HTTP_TOKEN:-$(<"$folder/operator/management-token")}"; }

# create_token SERVICE [FILE]: writes a token for that service, by default to SERVICE.token.
create_token() { operator lictor acl token create -service-identity="$1" -token-sink-file="${2:-$1.token}" >/dev/null; }

# request PATH [CURL_ARGUMENT...]: sends the management token to the agent of $request_machine, or else to the one that `lictor` would use.
request() {
  local curl=(curl -sS --fail-with-body --max-time 10 -H "X-Consul-Token: $(management_token)")
  if [[ -n ${request_machine-} ]]; then
    curl+=("127.0.0.1:8500/v1/$1" "${@:2}")
    ssh "$request_machine" "${curl[@]@Q}"
  else
    "${curl[@]}" ${CONSUL_CACERT:+--cacert "$CONSUL_CACERT"} "${CONSUL_HTTP_ADDR:-127.0.0.1:8500}/v1/$1" "${@:2}"
  fi
}

# api PATH FILTER: prints the result of jq's filter, and fails if it is false or missing.
api() { request "$1" | jq -er "$2"; }

# has_voters COUNT: whether all servers are healthy, and that many vote.
has_voters() { api operator/autopilot/health ".Healthy and ([.Servers[] | select(.Voter)] | length == $1)"; }
