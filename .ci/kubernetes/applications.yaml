# Calls each service of /tmp/services through the cluster's DNS, and through its sidecar. It prints one line for each call.
apiVersion: v1
kind: Pod
metadata: {name: caller, labels: {app: caller}}
spec:
  containers:
    - name: caller
      image: registry.example.com/lictor:0.5.0
      command: [sh, -c, 'touch /tmp/services; exec "$@" 2>/tmp/sidecar.log', sh, lictor, sidecar, -bind=$(POD_IP), -metrics=$(POD_IP):9102]
      args:
        - -http-proxy=4140
        - --
        - sh
        - -c
        - |
          while sleep 0.1; do
            for service in $(cat /tmp/services); do
              for proxy in '' 127.0.0.1:4140; do
                if result=$(curl -sS --fail-with-body -m 3 --noproxy '' -x "$proxy" "http://$service.service.consul:8080/" 2>&1); then
                  echo ok
                else
                  echo "$(date +%T.%3N) $service $proxy:" $result
                fi
              done
            done
          done
      env:
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: LICTOR_INVITATION, valueFrom: {secretKeyRef: {name: caller-invitation, key: invitation}}}
      readinessProbe: {httpGet: {path: /ready, port: 9102}, periodSeconds: 2}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: classic, labels: {app: classic}}
spec:
  selector: {matchLabels: {app: classic}}
  template:
    metadata: {labels: {app: classic}}
    spec:
      containers:
        - name: classic
          image: registry.example.com/lictor:0.5.0
          args: [sidecar, -name=classic, -port=8080, -address=$(POD_IP), -http-addr=lictor-client.lictor.svc:8500, -metrics=$(POD_IP):9102,
            --, sh, -c, "sleep 3; exec busybox httpd -f -p 8080 -h /srv"]
          lifecycle: {postStart: {exec: {command: [touch, /srv/index.html]}}}
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: CONSUL_HTTP_TOKEN, valueFrom: {secretKeyRef: {name: classic-token, key: token}}}
          readinessProbe: {httpGet: {path: /ready, port: 9102}, periodSeconds: 2}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: orders, labels: {app: orders}}
spec:
  selector: {matchLabels: {app: orders}}
  template:
    metadata: {labels: {app: orders}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: orders
          image: registry.example.com/lictor:0.5.0
          command:
            - sh
            - -ec
            - |
              touch /srv/index.html
              curl -fsS --cacert /ca/ca.pem -H "X-Consul-Token: $TOKEN" -X PUT https://lictor-shared.lictor.svc:8511/v1/agent/service/register \
                -d '{"Name": "orders", "Address": "$(POD_IP)", "Port": 8080, "Check": {"HTTP": "http://$(POD_IP):8080/", "Interval": "2s"}}'
              exec busybox httpd -f -p 8080 -h /srv
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: TOKEN, valueFrom: {secretKeyRef: {name: orders-token, key: token}}}
          volumeMounts: [{name: ca, mountPath: /ca}]
      volumes: [{name: ca, configMap: {name: lictor-ca}}]
