{{- define "lictor.tokensPod" -}}
{{- $release := .root.Release.Name -}}
{{ include "lictor.pod" . }}
      {{- include "lictor.apiClient" . | nindent 6 }}
      command: [sh, -c, {{ .root.Files.Get "tokens.sh" | toJson }}, tokens.sh, {{ quote $release }}]
      args:
        {{- if .root.Values.client.enabled }}
        - client
        - |
          node_prefix "{{ $release }}-client-" { policy = "write" }
          service_prefix "" { policy = "read" }
        {{- end }}
        {{- with .root.Values.sync }}
        {{- if .enabled }}
        - sync
        - |
          node "{{ .nodeName }}" { policy = "write" }
          session "{{ .nodeName }}" { policy = "write" }
          key "lictor-sync/{{ .nodeName }}" { policy = "write" }
          {{- range .servicePrefixes }}
          service_prefix {{ quote . }} { policy = "write" }
          {{- end }}
          {{- if not (has "" .servicePrefixes) }}
          service_prefix "" { policy = "read" }
          {{- end }}
        {{- end }}
        {{- end }}
  restartPolicy: OnFailure
{{- end }}

{{- if or .Values.client.enabled .Values.sync.enabled }}
{{- $values := merge (pick .Values.sync "resources") (dict "annotations" dict) (pick .Values.server "nodeSelector" "tolerations" "priorityClassName") }}
{{- $_ := set $values "affinity" (pick (.Values.server.affinity | default dict) "nodeAffinity") }}
{{- $values = mergeOverwrite (deepCopy $values) (.Values.tokens | default dict) }}
{{- $it := dict "root" . "component" "tokens" "values" $values "files" (list "management-token" "client-token" "sync-token") }}
{{- $pod := include "lictor.tokensPod" $it }}
{{- $name := printf "%s-tokens-%s" .Release.Name (print $pod .Release.Revision | sha256sum | trunc 8) }}
{{ include "lictor.account" $it }}
---
# Argo CD does not compare its hooks, so this shows it that the Job has changed.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "lictor.metadata" $it | nindent 2 }}
data:
  job: {{ quote $name }}
---
# No hook of Helm: with --wait, Helm would run it only after the pods that need it are ready. A Job is immutable, so its name has a hash.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "lictor.metadata" (set $it "name" $name) | nindent 2 }}
  # With `helm template` the hash stays, so the Job has to be created anew to run again.
  annotations: {argocd.argoproj.io/hook: Sync, argocd.argoproj.io/hook-delete-policy: BeforeHookCreation}
spec:
  activeDeadlineSeconds: 86400
  ttlSecondsAfterFinished: 600
  template: {{- nindent 4 $pod }}
{{- end }}
