# shellcheck shell=bash
# Stands in for `lictor agent -dev -node=here`: the client agent of a secure cluster at the same addresses, and the operator's token.
lictor secure init -server=127.0.0.111 -folder=.secure >/dev/null
lictor agent -config-dir=.secure/server1 -data-dir=.server -node=secure-server -client=127.0.0.111 >server.log 2>&1 &
read -ra join < <(lictor secure join-token -folder=.secure -node=here 2>/dev/null)
"${join[@]}" -folder=.here.d >/dev/null
lictor agent -config-dir=.here.d -data-dir=.here -bind=127.0.0.1 >agent.log 2>&1 &
CONSUL_HTTP_TOKEN=$(<.secure/operator/management-token)
export CONSUL_HTTP_TOKEN
until dig @127.0.0.1 -p 8600 +short +tries=1 here.node.consul | grep -q '^127'; do sleep 0.1; done
until curl -sH "X-Consul-Token: $CONSUL_HTTP_TOKEN" http://127.0.0.1:8500/v1/health/node/here | grep -q serfHealth; do sleep 0.1; done
