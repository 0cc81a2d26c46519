{{- if (.Values.networkPolicy).enabled }}
{{- $own := dict "matchLabels" (dict "app.kubernetes.io/name" "lictor" "app.kubernetes.io/instance" .Release.Name) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "lictor.metadata" (dict "root" . "component" "network" "name" .Release.Name) | nindent 2 }}
spec:
  podSelector: {{ toJson $own }}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {{ toJson $own }}}]
    {{- with .Values.networkPolicy.members }}
    - from: {{ toJson . }}
      ports: [{port: 8300}, {port: 8301}, {port: 8301, protocol: UDP}, {port: 8302}, {port: 8302, protocol: UDP}]
    {{- end }}
    - ports: [{port: 8500}, {port: 8501}, {port: 8502}, {port: 8503}, {port: 8600}, {port: 8600, protocol: UDP}, {port: 9102}
        {{- if (.Values.sharedPort).networks }}, {port: 8511}{{ end }}]
      {{- with .Values.networkPolicy.clients }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
