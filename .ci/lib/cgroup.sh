# shellcheck shell=bash

# remove_cgroup DIRECTORY: ends its processes. A cgroup outlives its namespaces, and can only be removed once it is empty.
remove_cgroup() {
  echo 1 >"${1:?}/cgroup.kill"
  for _ in {1..50}; do
    find "$1" -depth -type d -delete 2>/dev/null && return
    sleep 0.1
  done
  echo "The cgroup $1 remains." >&2
}
