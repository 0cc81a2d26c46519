{{- $files := list "server.json" "certificate.pem" "key.pem" }}
{{- $config := dict "bootstrap_expect" (int .Values.server.replicas) "ports" (dict "grpc_tls" 8503) "ui_config" (dict "enabled" true) }}
{{- $it := dict "root" . "component" "server" "values" .Values.server "files" $files "config" $config "listeners" (list "https" "grpc_tls" "dns") }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "lictor.metadata" $it | nindent 2 }}
spec:
  serviceName: {{ .Release.Name }}-server
  replicas: {{ .Values.server.replicas }}
  # No server is ready before a quorum has started.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "lictor.labels" $it | nindent 6 }}
  template:
    {{- include "lictor.pod" $it | nindent 4 }}
          {{- include "lictor.agent" $it | nindent 10 }}
          ports:
            - {name: https, containerPort: 8501}
      affinity:
        podAntiAffinity:
          {{- $servers := dict "matchLabels" (include "lictor.labels" $it | fromYaml) | toJson }}
          {{- if .Values.server.separateNodes }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {{ $servers }}}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, podAffinityTerm: {topologyKey: topology.kubernetes.io/zone, labelSelector: {{ $servers }}}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ quote .Values.server.storage }}}}
        {{- with .Values.server.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "lictor.metadata" $it | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "lictor.labels" $it | nindent 6 }}
---
{{ include "lictor.service" (dict "root" . "component" "server" "service" (dict "clusterIP" "None")) }}
  publishNotReadyAddresses: true
  ports:
    - {name: server, port: 8300}
    - {name: gossip-tcp, port: 8301}
    - {name: gossip-udp, port: 8301, protocol: UDP}
---
{{ include "lictor.service" (dict "root" . "component" "server" "name" .Release.Name "service" .Values.api) }}
  ports:
    - {name: https, port: 8501}
    - {name: tls-grpc, port: 8503}
---
{{ include "lictor.service" (dict "root" . "component" "server" "name" (print .Release.Name "-dns") "service" .Values.dns) }}
  ports:
    - {name: dns-tcp, port: 53, targetPort: 8600}
    - {name: dns-udp, port: 53, targetPort: 8600, protocol: UDP}
