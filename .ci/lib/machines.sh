# shellcheck shell=bash disable=SC2029 # The commands for ssh are meant to be expanded here.
# Machines on one network, each with namespaces for its network, host name and files, and stand-ins for ssh, scp and systemctl.
# A machine's home is the directory of its name in $work.

# shellcheck source=lib/isolated.sh
. "$(dirname "${BASH_SOURCE[0]}")/isolated.sh"

# For each name, the process that holds its namespaces.
declare -A machines=()

machine_of() {
  local host=${1#root@}
  echo "${host%%.*}"
}
is_machine() { [[ -v machines[$(machine_of "$1")] ]]; }
address_of() { awk -v name="$1.example.com" '$2 == name { print $1 }' /etc/hosts; }
ssh() {
  local machine
  machine=$(machine_of "$1")
  env -i PATH="$work/$machine/bin:$PATH" HOME="$work/$machine" nsenter --target "${machines[$machine]}" --net --mount --uts sh -c "cd && ${*:2}"
}
# scp FLAGS SOURCE TARGET: every machine sees $work, so the remote one does the copying.
scp() {
  if [[ $2 == *:* ]]; then
    ssh "${2%%:*}" cp "$1" "${2#*:}" "$PWD/$3"
  else
    ssh "${3%%:*}" cp "$1" "$PWD/$2" "./${3#*:}"
  fi
}
has_own_namespaces() { [[ $(<"/proc/$1/comm") == sleep ]]; }

# run_block PAGE HEADING [NUMBER]: runs a block of the manual in this shell, which keeps its variables.
run_block() {
  local commands
  commands=$(block "$@")
  eval "$commands"
}

# create_machines NAME...: also hides the real /etc, and creates the network.
create_machines() {
  local machine
  mkdir etc
  cp -a /etc/{passwd,group,ld.so.cache,alternatives} etc 2>copy.log || true
  mount --bind etc /etc
  create_network
  trap finish_machines EXIT
  for machine; do add_machine "$machine"; done
}

# The agents are not jobs of this shell, and would go on writing while `finish` removes their files.
finish_machines() {
  local status=$? machine
  for machine in "${!machines[@]}"; do
    if [[ -f $machine/agent.pid ]]; then crash "$machine" 2>/dev/null || true; fi
  done
  finish $status
}

# Creates the bridge `lan`, on which this shell has the address 10.0.0.1. Needs a private /etc.
create_network() {
  ln -s "$ci/lib/systemctl.sh" bin/systemctl
  mkdir -p /etc/lictor.d
  # A name may get several addresses. Programs read this file only once.
  echo 'multi on' >/etc/host.conf
  ip link add lan address 02:00:00:00:00:01 type bridge
  ip address add 10.0.0.1/16 dev lan
  ip link set lan up
  # All namespaces share the kernel's limit of 1,024 learned neighbours. Permanent ones do not count.
  local number
  for number in {1..254}; do
    printf 'neighbour add 10.0.0.%d lladdr 02:00:00:00:00:%02x dev eth0\n' "$number" "$number"
  done >neighbours
}

# add_machine NAME: creates NAME.example.com. The first has the address 10.0.0.10.
add_machine() {
  unshare --net --mount --uts sleep infinity &
  machines[$1]=$!
  local number=$((9 + ${#machines[@]}))
  echo "10.0.0.$number $1.example.com" >>/etc/hosts
  mkdir -p "$1"/{config,lib}
  await "$1 exists" has_own_namespaces $! >/dev/null
  ip link add name "$1" type veth peer name eth0 address "$(printf '02:00:00:00:00:%02x' $number)" netns $!
  ip link set dev "$1" master lan up
  ssh "$1" "hostname $1 && mount --bind config /etc/lictor.d && mount --bind lib /var/lib"
  ssh "$1" "ip link set lo up && ip address add 10.0.0.$number/16 dev eth0 && ip link set eth0 up && ip -batch ../neighbours"
}

await_exit() { timeout 60 tail --pid="$(<"$1/agent.pid")" --sleep-interval=0.1 --follow /dev/null; }

# crash MACHINE...: kills their agents at once.
crash() {
  local machine
  for machine; do kill -KILL "$(<"$machine/agent.pid")"; done
  for machine; do await_exit "$machine"; done
}
