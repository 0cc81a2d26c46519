{{- $files := list "server.json" "certificate.pem" "key.pem" }}
{{- $config := dict "skip_leave_on_interrupt" false "ports" (dict "grpc_tls" 8503) "ui_config" (dict "enabled" true) }}
{{- /* Secrets of earlier builds do not enable them. */}}
{{- $_ := set $config "backups" (dict "interval" "1h") }}
{{- $it := dict "root" . "component" "server" "values" .Values.server "files" $files "config" $config "listeners" (list "https" "grpc_tls" "dns") }}
{{- $networks := (.Values.sharedPort).networks }}
{{- if $networks }}
{{- $_ := set $it "fragment" (dict "ports" (dict "shared_https" 8511) "monitor" (dict "allow" $networks)) }}
{{- $_ := set $it "listeners" (append $it.listeners "shared_https") }}
{{- end }}
{{- $set := print .Release.Name "-server" }}
{{- $_ := set $it "preStop" (list "sh" "-c" (.Files.Get "stop.sh") "stop.sh" .Release.Namespace $set) }}
{{- $readyWithoutQuorum := .Values.server.readyWithoutQuorum }}
{{- if not (kindIs "bool" $readyWithoutQuorum) }}
{{- /* The ConfigMap has the installed choice. */}}
{{- $installed := (lookup "v1" "ConfigMap" .Release.Namespace $set).data | default dict }}
{{- $readyWithoutQuorum = eq (get $installed "readyWithoutQuorum") "true" }}
{{- end }}
{{- $_ := set $it "readyWithoutQuorum" $readyWithoutQuorum }}
{{- $servers := dict "matchLabels" (include "lictor.selector" $it | fromYaml) }}
{{- $zones := dict "topologyKey" "topology.kubernetes.io/zone" "labelSelector" $servers }}
{{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $zones)) }}
{{- if .Values.server.separateNodes }}
{{- $nodes := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $servers }}
{{- $_ := set $apart "requiredDuringSchedulingIgnoredDuringExecution" (list $nodes) }}
{{- end }}
{{- $_ := set $it "affinity" (dict "podAntiAffinity" $apart) }}
{{- $scale := dict "apiGroups" (list "apps") "resources" (list "statefulsets/scale") "resourceNames" (list $set) "verbs" (list "get") }}
{{ include "lictor.account" $it }}
---
{{ include "lictor.role" (dict "root" . "component" "server" "values" .Values.server "namespace" .Release.Namespace "rules" (list $scale)) }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "lictor.metadata" $it | nindent 2 }}
data:
  size.hcl: bootstrap_expect = {{ int .Values.server.replicas }}
  readyWithoutQuorum: {{ quote $readyWithoutQuorum }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "lictor.metadata" $it | nindent 2 }}
spec:
  serviceName: {{ $set }}
  replicas: {{ .Values.server.replicas }}
  # No server is ready before a quorum has started.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "lictor.selector" $it | nindent 6 }}
  template:
    {{- include "lictor.pod" $it | nindent 4 }}
          {{- include "lictor.agent" $it | nindent 10 }}
          ports:
            - {name: https, containerPort: 8501}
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
    matchLabels: {{- include "lictor.selector" $it | nindent 6 }}
---
{{ include "lictor.service" (dict "root" . "component" "server" "service" (dict "clusterIP" "None")) }}
  publishNotReadyAddresses: true
  ports:
    - {name: server, port: 8300}
    - {name: gossip-tcp, port: 8301}
    - {name: gossip-udp, port: 8301, protocol: UDP}
    - {name: metrics, port: 8501}
---
{{ include "lictor.service" (dict "root" . "component" "server" "name" .Release.Name "service" .Values.api) }}
  ports:
    - {name: https, port: 8501{{ include "lictor.nodePort" (dict "service" .Values.api "name" "https") }}}
    - {name: tls-grpc, port: 8503{{ include "lictor.nodePort" (dict "service" .Values.api "name" "grpc") }}}
    {{- if include "lictor.hasServerPort" (dict "root" .) }}
    - {name: server, port: 8300{{ include "lictor.nodePort" (dict "service" .Values.api "name" "server") }}}
    {{- end }}
{{- if $networks }}
---
{{ include "lictor.service" (dict "root" . "component" "server" "name" (print .Release.Name "-shared") "service" .Values.sharedPort) }}
  ports:
    - {name: https, port: 8511{{ include "lictor.nodePort" (dict "service" .Values.sharedPort "name" "https") }}}
{{- end }}
{{- range $suffix, $service := dict "dns" .Values.dns "dns-fallback" .Values.dnsFallback }}
{{- $nodePort := include "lictor.nodePort" (dict "service" $service "name" "dns") }}
---
{{ include "lictor.service" (dict "root" $ "component" "server" "name" (print $.Release.Name "-" $suffix) "service" $service) }}
  # A server that is not ready for lack of a quorum still has its last state.
  publishNotReadyAddresses: {{ eq $suffix "dns-fallback" }}
  ports:
    - {name: dns-tcp, port: 53, targetPort: 8600{{ $nodePort }}}
    - {name: dns-udp, port: 53, targetPort: 8600, protocol: UDP{{ $nodePort }}}
{{- end }}
