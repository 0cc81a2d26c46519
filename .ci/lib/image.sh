# shellcheck shell=bash disable=SC2154
# Builds the image on a minimal Debian, in a storage of its own. Source it after isolated.sh.

export CONTAINERS_STORAGE_CONF=$tools/containers/storage.conf CONTAINERS_CONF=$tools/containers/containers.conf
export LICTOR_IMAGE=localhost/lictor:test

# build_image DIRECTORY, with a package and the entry point. Only the build reaches the network, for Debian's packages.
build_image() {
  local architecture context=$tools/containers/context base
  architecture=$(dpkg --print-architecture)
  debian
  conda compose docker-compose
  rm -rf "$tools/containers"
  mkdir -p "$context"
  printf '[storage]\ndriver = "overlay"\ngraphroot = "%s"\nrunroot = "/run/lictor-image"\n' "$tools/containers/images" >"$CONTAINERS_STORAGE_CONF"
  printf '[containers]\ndefault_ulimits = []\n[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "%s"\n' "$tools/containers/networks" >"$CONTAINERS_CONF"
  printf '[engine]\nruntime = "runc"\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\ntmp_dir = "/run/lictor-image/tmp"\n' >>"$CONTAINERS_CONF"
  base=$(buildah from scratch)
  buildah add --quiet "$base" "$tools/debian" /
  buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin "$base"
  buildah commit --quiet --rm "$base" localhost/debian
  cp "$1"/lictor_*_"$architecture".deb "$1/entrypoint" "$context"
  BASE=localhost/debian BUILDAH_ISOLATION=chroot "$ci/../dist/image" "$LICTOR_IMAGE" "$context" >"$tools/containers/build.log" 2>&1 ||
    fail "the image is not built: $(tail "$tools/containers/build.log")"
}

# archive_image BINARY [NAME]: builds the image as $tools/containers/lictor.tar, for `docker load`. Needs `lictor-manual` beside BINARY.
archive_image() (
  package=$(mktemp -d)
  trap 'rm -r "$package"' EXIT
  COMPRESSION=none "$ci/../dist/deb" "$1" "$(dirname "$1")/lictor-manual" "$package"
  cp "$ci/../dist/entrypoint" "$package"
  build_image "$package"
  buildah push --quiet "$LICTOR_IMAGE" "docker-archive:$tools/containers/lictor.tar:${2:-lictor:latest}"
)
