{{- if .Values.client.enabled }}
{{- $config := dict "ports" (dict "grpc" 8502) }}
{{- $it := dict "root" . "component" "client" "values" .Values.client "files" (list "client.json") "config" $config "listeners" (list "http" "grpc" "dns") }}
{{- /* Nodes send requests to a terminating pod until they have updated their rules, and sidecars then move to the new agent. */}}
{{- $_ := set $it "preStop" (list "sleep" "10") }}
{{ include "lictor.account" $it }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "lictor.metadata" $it | nindent 2 }}
spec:
  # A node's new agent is ready before its old one stops.
  updateStrategy:
    rollingUpdate: {maxSurge: 10%, maxUnavailable: 0}
  selector:
    matchLabels: {{- include "lictor.selector" $it | nindent 6 }}
  template:
    {{- include "lictor.pod" $it | nindent 4 }}
          {{- include "lictor.agent" $it | nindent 10 }}
          ports:
            - {name: http, containerPort: 8500}
---
{{ include "lictor.service" (dict "root" . "component" "client") }}
  # These ports have no TLS.
  internalTrafficPolicy: Local
  ports:
    - {name: http, port: 8500}
    - {name: grpc, port: 8502}
    - {name: dns-tcp, port: 53, targetPort: 8600}
    - {name: dns-udp, port: 53, targetPort: 8600, protocol: UDP}
{{- end }}
