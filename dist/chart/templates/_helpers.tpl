{{/* Each of these takes a dict with the chart's context as "root", and the name of a "component". */}}
{{/* With --reuse-values, the values that are newer than a release have no defaults. */}}

{{- define "lictor.selector" -}}
app.kubernetes.io/name: lictor
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{/* "labels" are those of one object. */}}
{{- define "lictor.labels" -}}
{{ merge (include "lictor.selector" . | fromYaml) (.labels | default dict) (.root.Values.commonLabels | default dict) | toJson }}
{{- end }}

{{- define "lictor.metadata" -}}
name: {{ .name | default (printf "%s-%s" .root.Release.Name .component) | quote }}
namespace: {{ .root.Release.Namespace | quote }}
labels: {{ include "lictor.labels" . }}
{{- end }}

{{/* Only servers and the sync call Kubernetes. The others have an account of their own if it has annotations. */}}
{{- define "lictor.accountName" -}}
{{- $hasOwn := or (has .component (list "server" "sync")) (.values.serviceAccount).annotations -}}
{{ (.values.serviceAccount).name | default ($hasOwn | empty | ternary "default" (printf "%s-%s" .root.Release.Name .component)) | quote }}
{{- end }}

{{/* The component's ServiceAccount, unless it uses one that exists. */}}
{{- define "lictor.account" -}}
{{- if not (or (.values.serviceAccount).name (eq (include "lictor.accountName" .) (quote "default"))) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "lictor.metadata" . | nindent 2 }}
  annotations: {{ (.values.serviceAccount).annotations | default dict | toJson }}
{{- end }}
{{- end }}

{{/* Gives the component's ServiceAccount "rules" by a Role in "namespace", or by a ClusterRole without one. */}}
{{- define "lictor.role" -}}
{{- $kind := ternary "ClusterRole" "Role" (not .namespace) }}
{{- $name := printf "%s:%s-%s" .root.Release.Namespace .root.Release.Name .component }}
{{- $metadata := dict "name" $name "labels" (include "lictor.labels" . | fromJson) }}
{{- with .namespace }}{{ $_ := set $metadata "namespace" . }}{{ end -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata: {{ toJson $metadata }}
rules: {{ toJson .rules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: {{ toJson $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ quote $name }}}
subjects:
  - {kind: ServiceAccount, namespace: {{ quote .root.Release.Namespace }}, name: {{ include "lictor.accountName" . }}}
{{- end }}

{{/* A pod's template up to the fields of its one container. "values" are the component's, "files" its keys of the Secret. */}}
{{- define "lictor.pod" -}}
{{- $image := .root.Values.image }}
{{- $tag := $image.tag | default .root.Chart.AppVersion }}
{{- /* A values file has only floating-point numbers. */}}
{{- if and (kindIs "float64" $tag) (eq $tag (floor $tag)) }}{{ $tag = int64 $tag }}{{ end -}}
metadata:
  labels: {{ include "lictor.labels" (dict "root" .root "component" .component "labels" .values.labels) }}
  annotations: {{ toJson .values.annotations }}
spec:
  serviceAccountName: {{ include "lictor.accountName" . }}
  automountServiceAccountToken: {{ has .component (list "server" "sync") }}
  enableServiceLinks: false
  imagePullSecrets: {{ toJson $image.pullSecrets }}
  nodeSelector: {{ toJson .values.nodeSelector }}
  tolerations: {{ toJson .values.tolerations }}
  affinity: {{ mergeOverwrite (.affinity | default dict | deepCopy) (.values.affinity | default dict) | toJson }}
  topologySpreadConstraints: {{ .values.topologySpreadConstraints | default list | toJson }}
  priorityClassName: {{ quote .values.priorityClassName }}
  {{- $restricted := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
  securityContext: {{ mergeOverwrite $restricted (.root.Values.securityContext | default dict) | toJson }}
  volumes:
    - name: secret
      secret:
        secretName: {{ include "lictor.secret" . }}
        defaultMode: 288 # 0440
        items:
          {{- range append .files "authority.pem" }}
          - {key: {{ . }}, path: {{ . }}}
          {{- end }}
    {{- if eq .component "server" }}
    - name: lictor-size
      configMap:
        name: {{ .root.Release.Name }}-server
        items:
          - {key: size.hcl, path: size.hcl}
    {{- else }}
    - name: data
      emptyDir: {}
    {{- end }}
    {{- range .values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
  containers:
    - name: lictor
      image: {{ printf "%s:%v" $image.repository $tag | quote }}
      imagePullPolicy: {{ $image.pullPolicy }}
      resources: {{ toJson .values.resources }}
      securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      volumeMounts:
        - {name: secret, mountPath: /etc/lictor/secret, readOnly: true}
        - {name: data, mountPath: /var/lib/lictor}
        {{- if eq .component "server" }}
        - {name: lictor-size, mountPath: /etc/lictor/size, readOnly: true}
        {{- end }}
        {{- range .values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
{{- end }}

{{- define "lictor.secret" -}}
{{ .root.Values.secret | default .root.Release.Name | quote }}
{{- end }}

{{/* The fields of an agent's container. "listeners" are open to other pods, "config" has its defaults, and "preStop" is a command. */}}
{{/* The lists of "fragment" add to those of the user's configuration. */}}
{{- define "lictor.agent" -}}
env:
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  {{- range .values.extraEnv }}
  - {{ toJson . }}
  {{- end }}
command:
  - lictor
  - agent
  - -node=$(POD_NAME)
  - -bind=$(POD_IP)
  - -data-dir=/var/lib/lictor/data
  - -retry-join={{ .root.Release.Name }}-server.{{ .root.Release.Namespace }}.svc
  - -config-file=/etc/lictor/secret/{{ .component }}.json
  {{- if eq .component "server" }}
  # The servers reload this file. In the pod template, a change of their number would restart them all.
  - -config-file=/etc/lictor/size/size.hcl
  - -pid-file=/var/lib/lictor/pid
  {{- end }}
  # Unlike a ConfigMap, this changes for one pod at a time.
  {{- $config := dict "auto_reload_config" true "retry_interval" "5s" }}
  {{- if (.root.Values.serviceMonitor).enabled }}
  {{- $_ := set $config "telemetry" (dict "prometheus_retention_time" "60s" "disable_hostname" true) }}
  {{- end }}
  {{- $config = mergeOverwrite $config .config .values.config }}
  - {{ print "-hcl=" (toJson $config) | replace "$" "$$" | quote }}
  {{- with .fragment }}
  - {{ print "-hcl=" (toJson .) | replace "$" "$$" | quote }}
  {{- end }}
  {{- range .listeners }}
  - '-hcl=addresses { {{ . }} = "127.0.0.1 $(POD_IP)" }'
  {{- end }}
args: {{ .values.args | default list | toJson }}
# No liveness probe: a restart does not bring a quorum back.
readinessProbe:
  httpGet:
    {{- if not .readyWithoutQuorum }}
    path: "/v1/agent/ready?quorum"
    {{- else }}
    path: "/v1/agent/ready"
    {{- end }}
    port: {{ first .listeners }}
    scheme: {{ first .listeners | upper }}
  periodSeconds: 1
  timeoutSeconds: 2
  failureThreshold: 2
lifecycle:
  preStop: {exec: {command: {{ toJson .preStop }}}}
{{- end }}

{{/* The environment of a client of the servers' API. Its token is the first of its files. */}}
{{- define "lictor.apiClient" -}}
env:
  - {name: CONSUL_HTTP_ADDR, value: "https://{{ .root.Release.Name }}.{{ .root.Release.Namespace }}.svc:8501"}
  - {name: CONSUL_CACERT, value: /etc/lictor/secret/authority.pem}
  - {name: CONSUL_HTTP_TOKEN_FILE, value: /etc/lictor/secret/{{ first .files }}}
  - {name: CONSUL_TLS_SERVER_NAME, valueFrom: {secretKeyRef: {name: {{ include "lictor.secret" . }}, key: server-name}}}
  {{- range .values.extraEnv }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* A Service up to its ports, with the values "service". The catalog has the agents already, so it is not synced. */}}
{{- define "lictor.service" -}}
{{- $service := .service | default dict -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "lictor.metadata" (dict "root" .root "component" .component "name" .name "labels" $service.labels) | nindent 2 }}
  annotations: {{ mergeOverwrite (dict "consul.hashicorp.com/service-sync" "false") ($service.annotations | default dict) | toJson }}
spec:
  {{- range $field, $value := omit $service "labels" "annotations" "nodePorts" "serverPort" "networks" }}
  {{- with $value }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector: {{- include "lictor.selector" . | nindent 4 }}
{{- end }}

{{/* The field nodePort for the port "name" of the values "service", if it has one. */}}
{{- define "lictor.nodePort" -}}
{{ with get ((.service).nodePorts | default dict) .name }}, nodePort: {{ int . }}{{ end }}
{{- end }}

{{/* Empty unless the Service of the API has the server port. */}}
{{- define "lictor.hasServerPort" -}}
{{- $api := .root.Values.api }}
{{- $isInternal := and (eq ($api.type | default "ClusterIP") "ClusterIP") (not $api.externalIPs) }}
{{- if kindIs "bool" $api.serverPort | ternary $api.serverPort $isInternal }}true{{ end }}
{{- end }}
