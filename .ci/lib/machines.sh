# shellcheck shell=bash disable=SC2154,SC2029 # The commands for ssh are meant to be expanded here.
# Machines on one network, each with namespaces for its network, host name and files, and stand-ins for ssh, scp and systemctl.
# Source it after `isolate`, with a private /etc. A machine's home is the directory of its name in $work.

declare -A pids

machine_of() {
  local host=${1#root@}
  echo "${host%%.*}"
}
ssh() {
  local machine
  machine=$(machine_of "$1")
  env -i PATH="$work/$machine/bin:$PATH" HOME="$work/$machine" nsenter --target "${pids[$machine]}" --net --mount --uts sh -c "cd && ${*:2}"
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

# Creates the bridge `lan`, on which this shell has the address 10.0.0.1.
create_network() {
  ln -s "$ci/lib/systemctl.sh" bin/systemctl
  mkdir -p /etc/lictor.d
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
  pids[$1]=$!
  local number=$((9 + ${#pids[@]}))
  echo "10.0.0.$number $1.example.com" >>/etc/hosts
  mkdir -p "$1"/{config,lib}
  await "$1 exists" has_own_namespaces $! >/dev/null
  ip link add name "$1" type veth peer name eth0 address "$(printf '02:00:00:00:00:%02x' $number)" netns $!
  ip link set dev "$1" master lan up
  ssh "$1" "hostname $1 && mount --bind config /etc/lictor.d && mount --bind lib /var/lib"
  ssh "$1" "ip link set lo up && ip address add 10.0.0.$number/16 dev eth0 && ip link set eth0 up && ip -batch ../neighbours"
}
