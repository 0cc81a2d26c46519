{{- if .Values.sync.enabled }}
{{- $it := dict "root" . "component" "sync" "values" .Values.sync "files" (list "sync-token") }}
{{- $namespaces := .Values.sync.namespaces | default list | uniq }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "lictor.metadata" $it | nindent 2 }}
spec:
  replicas: {{ .Values.sync.replicas }}
  # A pod that is ready as a standby may still fail once it is active.
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "lictor.selector" $it | nindent 6 }}
  template:
    {{- include "lictor.pod" $it | nindent 4 }}
          {{- include "lictor.apiClient" $it | nindent 10 }}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          command:
            - lictor
            - sync
            - kubernetes
            - -node-name={{ .Values.sync.nodeName }}
            - -metrics=$(POD_IP):9102
            {{- range $namespaces }}
            - {{ print "-allow-namespace=" . | quote }}
            {{- end }}
          args: {{ toJson .Values.sync.args }}
          ports:
            - {name: metrics, containerPort: 9102}
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
---
{{ include "lictor.service" (dict "root" . "component" "sync" "service" (dict "clusterIP" "None")) }}
  publishNotReadyAddresses: true
  ports:
    - {name: metrics, port: 9102}
---
{{ include "lictor.account" $it }}
{{- $watch := list "list" "watch" }}
{{- $services := list (dict "apiGroups" (list "") "resources" (list "services") "verbs" $watch) }}
{{- $services = append $services (dict "apiGroups" (list "discovery.k8s.io") "resources" (list "endpointslices") "verbs" $watch) }}
{{- range $namespaces }}
---
{{ include "lictor.role" (dict "root" $ "component" "sync" "values" $it.values "namespace" . "rules" $services) }}
{{- end }}
{{- $rules := ternary $services list (not $namespaces) }}
{{- if .Values.sync.readNodes }}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "nodes") "verbs" $watch) }}
{{- end }}
{{- if $rules }}
{{- $id := dict "apiGroups" (list "") "resources" (list "namespaces") "resourceNames" (list "kube-system") "verbs" (list "get") }}
---
{{ include "lictor.role" (dict "root" . "component" "sync" "values" $it.values "rules" (append $rules $id)) }}
{{- end }}
{{- end }}
