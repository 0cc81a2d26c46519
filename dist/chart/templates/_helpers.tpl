{{/* Each of these takes a dict with the chart's context as "root", and the name of a "component". */}}

{{- define "lictor.labels" -}}
app.kubernetes.io/name: lictor
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{- define "lictor.metadata" -}}
name: {{ .name | default (printf "%s-%s" .root.Release.Name .component) | quote }}
namespace: {{ .root.Release.Namespace | quote }}
labels: {{- include "lictor.labels" . | nindent 2 }}
{{- end }}

{{/* A pod's template up to the fields of its one container. "values" are the component's, "files" its keys of the Secret. */}}
{{- define "lictor.pod" -}}
{{- $image := .root.Values.image -}}
metadata:
  labels: {{- include "lictor.labels" . | nindent 4 }}
  annotations: {{ toJson .values.annotations }}
spec:
  automountServiceAccountToken: {{ eq .component "sync" }}
  enableServiceLinks: false
  imagePullSecrets: {{ toJson $image.pullSecrets }}
  nodeSelector: {{ toJson .values.nodeSelector }}
  tolerations: {{ toJson .values.tolerations }}
  priorityClassName: {{ quote .values.priorityClassName }}
  {{- $restricted := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
  securityContext: {{ mergeOverwrite $restricted .root.Values.securityContext | toJson }}
  volumes:
    - name: secret
      secret:
        secretName: {{ include "lictor.secret" . }}
        defaultMode: 288 # 0440
        items:
          {{- range append .files "authority.pem" }}
          - {key: {{ . }}, path: {{ . }}}
          {{- end }}
    {{- if ne .component "server" }}
    - name: data
      emptyDir: {}
    {{- end }}
  containers:
    - name: lictor
      image: {{ printf "%s:%v" $image.repository ($image.tag | default .root.Chart.AppVersion) | quote }}
      imagePullPolicy: {{ $image.pullPolicy }}
      resources: {{ toJson .values.resources }}
      securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      volumeMounts:
        - {name: secret, mountPath: /etc/lictor/secret, readOnly: true}
        - {name: data, mountPath: /var/lib/lictor}
{{- end }}

{{- define "lictor.secret" -}}
{{ .root.Values.secret | default .root.Release.Name | quote }}
{{- end }}

{{/* The fields of an agent's container. "listeners" are open to other pods, and "config" has its defaults. */}}
{{- define "lictor.agent" -}}
env:
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
command:
  - lictor
  - agent
  - -node=$(POD_NAME)
  - -bind=$(POD_IP)
  - -data-dir=/var/lib/lictor/data
  - -retry-join={{ .root.Release.Name }}-server.{{ .root.Release.Namespace }}.svc
  - -config-file=/etc/lictor/secret/{{ .component }}.json
  # Unlike a ConfigMap, this changes for one pod at a time.
  {{- $config := mergeOverwrite (dict "auto_reload_config" true "retry_interval" "5s") .config .values.config }}
  - {{ print "-hcl=" (toJson $config) | replace "$" "$$" | quote }}
  {{- range .listeners }}
  - '-hcl=addresses { {{ . }} = "127.0.0.1 $(POD_IP)" }'
  {{- end }}
# No liveness probe: a restart does not bring a quorum back.
readinessProbe:
  httpGet: {path: /v1/agent/ready, port: {{ first .listeners }}, scheme: {{ first .listeners | upper }}}
  periodSeconds: 2
  timeoutSeconds: 2
lifecycle:
  # Nodes send requests to a terminating pod until they have updated their rules.
  preStop: {exec: {command: [sleep, "5"]}}
{{- end }}

{{/* The environment of a client of the servers' API. Its token is the first of its files. */}}
{{- define "lictor.apiClient" -}}
env:
  - {name: CONSUL_HTTP_ADDR, value: "https://{{ .root.Release.Name }}.{{ .root.Release.Namespace }}.svc:8501"}
  - {name: CONSUL_CACERT, value: /etc/lictor/secret/authority.pem}
  - {name: CONSUL_HTTP_TOKEN_FILE, value: /etc/lictor/secret/{{ first .files }}}
  - {name: CONSUL_TLS_SERVER_NAME, valueFrom: {secretKeyRef: {name: {{ include "lictor.secret" . }}, key: server-name}}}
{{- end }}

{{/* A Service up to its ports. The catalog has the agents already, so it is not synced. */}}
{{- define "lictor.service" -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "lictor.metadata" . | nindent 2 }}
  annotations: {{ mergeOverwrite (dict "consul.hashicorp.com/service-sync" "false") (.service.annotations | default dict) | toJson }}
spec:
  type: {{ .service.type | default "ClusterIP" }}
  {{- with .service.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector: {{- include "lictor.labels" . | nindent 4 }}
{{- end }}
