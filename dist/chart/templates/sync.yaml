{{- if .Values.sync.enabled }}
{{- $it := dict "root" . "component" "sync" "values" .Values.sync "files" (list "sync-token") }}
{{- $role := printf "%s:%s-sync" .Release.Namespace .Release.Name | quote }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "lictor.metadata" $it | nindent 2 }}
spec:
  replicas: {{ .Values.sync.replicas }}
  # A new pod has its session before an old one stops.
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "lictor.labels" $it | nindent 6 }}
  template:
    {{- include "lictor.pod" $it | nindent 4 }}
          {{- include "lictor.apiClient" $it | nindent 10 }}
          command: [lictor, sync, kubernetes, -node-name={{ .Values.sync.nodeName }}]
          args: {{ toJson .Values.sync.args }}
      serviceAccountName: {{ .Release.Name }}-sync
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "lictor.metadata" $it | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $role }}}
rules:
  - {apiGroups: [""], resources: [services{{ if .Values.sync.readNodes }}, nodes{{ end }}], verbs: [list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $role }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, namespace: {{ quote .Release.Namespace }}, name: {{ .Release.Name }}-sync}
{{- end }}
