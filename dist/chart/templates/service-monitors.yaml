{{- if (.Values.serviceMonitor).enabled }}
{{- $values := .Values.serviceMonitor }}
{{- range $component := list "server" "client" "sync" }}
{{- if or (eq $component "server") (get $.Values $component).enabled }}
{{- $it := dict "root" $ "component" $component "labels" $values.labels }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "lictor.metadata" $it | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "lictor.selector" $it | nindent 6 }}
  endpoints:
    - port: {{ ternary "http" "metrics" (eq $component "client") }}
      {{- with $values.interval }}
      interval: {{ quote . }}
      {{- end }}
      {{- if ne $component "sync" }}
      path: /v1/agent/metrics
      params: {format: [prometheus]}
      authorization:
        credentials: {name: {{ required "serviceMonitor.tokenSecret must name a Secret" $values.tokenSecret | quote }}, key: token}
      # The alert rules take the targets of one job as a cluster.
      relabelings: [{targetLabel: job, replacement: lictor}]
      {{- end }}
      {{- if eq $component "server" }}
      scheme: https
      tlsConfig:
        ca: {secret: {name: {{ include "lictor.secret" $it }}, key: authority.pem}}
        serverName: {{ $values.serverName | default (printf "%s.%s.svc" $.Release.Name $.Release.Namespace) | quote }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
