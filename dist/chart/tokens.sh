# shellcheck shell=sh
# tokens.sh RELEASE [COMPONENT RULES]...: creates or updates each component's policy, and creates its token from the Secret.
set -eu
release=$1
shift
# The Job's deadline ends this wait.
until lictor acl policy list >/dev/null; do sleep 2; done
while [ $# -gt 0 ]; do
  name=$release-$1 file=/etc/lictor/secret/$1-token
  if lictor acl policy read -name="$name" >/dev/null 2>&1; then verb=update; else verb=create; fi
  lictor acl policy $verb -name="$name" -rules="$2"
  lictor acl token read -self -token-file="$file" >/dev/null 2>&1 ||
    lictor acl token create -description="$name" -policy-name="$name" -secret="$(cat "$file")" >/dev/null
  shift 2
done
