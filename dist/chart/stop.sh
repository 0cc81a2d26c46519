# shellcheck shell=sh
# stop.sh NAMESPACE STATEFULSET: a server's preStop hook. A server that is scaled away leaves, and any other stays a voter.
set -eu
# Nodes send requests to a terminating pod until they have updated their rules.
sleep 5
account=/var/run/secrets/kubernetes.io/serviceaccount host=$KUBERNETES_SERVICE_HOST
case $host in *:*) host=[$host] ;; esac
replicas=$(echo "Authorization: Bearer $(cat $account/token)" |
  curl -fsS --max-time 5 --noproxy '*' --cacert $account/ca.crt --header @- \
    "https://$host:$KUBERNETES_SERVICE_PORT/apis/apps/v1/namespaces/$1/statefulsets/$2/scale" | jq '.spec.replicas // 0')
# Scaling to 0 stops the cluster, which must be able to start again.
if [ "${replicas:-0}" -gt 0 ] && [ "${POD_NAME##*-}" -ge "$replicas" ]; then
  pid=$(cat /var/lib/lictor/pid)
  kill -INT "$pid"
  # SIGTERM follows this hook, and would interrupt the server.
  while kill -0 "$pid" 2>/dev/null; do sleep 1; done
fi
