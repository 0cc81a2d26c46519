# Alerts for Prometheus. They need `disable_hostname = true` in the agents' telemetry.
# Each holds for one cluster: the targets with the same labels job, namespace, cluster and datacenter, as far as they have those.
groups:
  - name: lictor
    rules:
      # `up` of the targets that have been servers or agents. These rules read their own results, so that they remember a target
      # for as long as Prometheus tries to scrape it.
      - record: lictor:server:up
        expr: up and on (job, instance) (consul_server_isLeader or last_over_time(lictor:server:up[1h]))
      - record: lictor:agent:up
        expr: up and on (job, instance) (consul_members_servers or last_over_time(lictor:agent:up[15m]))
      # Servers that have vanished from service discovery, as pods do, count for an hour.
      - record: lictor:cluster:leaders
        expr: |
          sum by (job, namespace, cluster, datacenter) (consul_server_isLeader)
          or 0 * max by (job, namespace, cluster, datacenter) (lictor:server:up)
          or 0 * max by (job, namespace, cluster, datacenter) (
            last_over_time(consul_server_isLeader[1h]) unless on (instance) consul_server_isLeader)
      # The services and nodes that have a trouble. A series without a name counts those that the token may not read, or that
      # exceed the limit. Only a leader has these gauges, so their last values bridge an election, and no alert begins anew.
      - record: lictor:trouble
        expr: |
          max by (job, namespace, cluster, datacenter, cause, kind, service, node) (
            label_replace(label_replace(consul_lictor_trouble, "service", "$1", "service_name", "(.*)"), "node", "$1", "node_name", "(.*)"))
          or (lictor:trouble
            unless on (job, namespace, cluster, datacenter) consul_lictor_trouble
            and on (job, namespace, cluster, datacenter) last_over_time(consul_lictor_trouble[3m]))

      - alert: LictorNoLeader
        expr: lictor:cluster:leaders == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No server that Prometheus reaches is the leader. Without one, nothing can be written.
      - alert: LictorServiceUnavailable
        expr: max by (job, namespace, cluster, datacenter, service) (lictor:trouble{cause="unavailable"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ with $labels.service }}The service {{ . }} is down.{{ else }}Unnamed services that are down: {{ $value }}.{{ end }}
            `lictor troubles` shows the causes.
      - alert: LictorServiceBelowMinimum
        expr: |
          max by (job, namespace, cluster, datacenter, service) (lictor:trouble{cause="below-minimum"}) > 0
          unless on (job, namespace, cluster, datacenter, service) ALERTS{alertname="LictorServiceUnavailable", alertstate="firing", service!=""}
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ with $labels.service }}The service {{ . }} is below its minimum.{{ else }}Unnamed services below their minimum: {{ $value }}.{{ end }}
            `lictor troubles` shows the causes.
      - alert: LictorCertificateExpiring
        expr: consul_lictor_tls_expiring > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'A certificate or the CA of {{ $labels.instance }} expires within a week, or has expired. `lictor doctor` there names it.'

      - alert: LictorServiceMissing
        expr: max by (job, namespace, cluster, datacenter, service) (lictor:trouble{cause="missing"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ with $labels.service }}Callers look up {{ . }}, which has no instance.{{ else }}Unnamed services that callers miss: {{ $value }}.{{ end }}
            `lictor troubles` shows how to declare a service needed or optional.
      - alert: LictorSeveralLeaders
        expr: lictor:cluster:leaders > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Several clusters have the same labels, so one can lose its leader unnoticed. Give each its own label `cluster`.
      - alert: LictorNoMetrics
        expr: absent(consul_server_isLeader)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Prometheus has no metrics of any server. Check its token, and `telemetry` on the servers.
      - alert: LictorTargetDown
        expr: lictor:agent:up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Prometheus cannot scrape {{ $labels.instance }}.'
      - alert: LictorMemberFailed
        expr: max by (job, namespace, cluster, datacenter, node) (lictor:trouble{cause="failed"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ with $labels.node }}The agent on {{ . }} has failed.{{ else }}Unnamed agents that have failed: {{ $value }}.{{ end }}
            `lictor force-leave` removes one that is gone. A server then needs a replacement.
      - alert: LictorTrouble
        expr: max by (job, namespace, cluster, datacenter, kind, service, node) (lictor:trouble{cause="critical"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ if eq $labels.kind "cluster" }}The cluster has a critical trouble.{{ else if or $labels.service $labels.node
            }}The {{ $labels.kind }} {{ or $labels.service $labels.node }} has a critical trouble.{{ else }}Unnamed
            critical troubles of the kind {{ $labels.kind }}: {{ $value }}.{{ end }} `lictor troubles` shows the details.
      - alert: LictorNoServerToSpare
        expr: |
          max by (job, namespace, cluster, datacenter) (consul_autopilot_failure_tolerance) == 0
          and (max by (job, namespace, cluster, datacenter) (consul_raft_peers) >= 3
            or max by (job, namespace, cluster, datacenter) (consul_lictor_condition{condition="too-few-servers"}))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: If one more server fails, nothing can be written. Repair or replace the missing servers.
      - alert: LictorServerUnhealthy
        expr: max by (job, namespace, cluster, datacenter, node) (lictor:trouble{cause="unhealthy"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ with $labels.node }}The server {{ . }}{{ else }}A server{{ end }} is unhealthy.
            `lictor operator autopilot state` shows the details.
      - alert: LictorElections
        expr: sum by (job, namespace, cluster, datacenter) (increase(consul_raft_state_leader[15m])) > 2.5
        labels: { severity: warning }
        annotations:
          summary: Leaders change again and again. Look for slow disks and networks.
      - alert: LictorSlowWrites
        expr: |
          histogram_quantile(0.99,
            sum by (job, namespace, cluster, datacenter, le) (rate(consul_lictor_commit_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: One write in a hundred takes longer than 250 ms.
      - alert: LictorSlowPropagation
        expr: |
          histogram_quantile(0.99,
            sum by (job, namespace, cluster, datacenter, le) (rate(consul_lictor_propagation_catalog_seconds_bucket[5m]))) > 2.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Failed instances stay in DNS for seconds. Agents do not reach the servers, or these are overloaded.
      - alert: LictorServerOverloaded
        expr: |
          max without (class) (rate(consul_lictor_queue_delay_sum[3m]) / rate(consul_lictor_queue_delay_count[3m]) > 250
            or rate(consul_lictor_queue_refused[3m]) > 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Requests wait at {{ $labels.instance }}, or are refused. `lictor troubles` names the callers that cause it.'
      - alert: LictorAgentCutOff
        expr: consul_memberlist_health_score > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is cut off from other members, or overloaded.'
      - alert: LictorAgentCondition
        expr: consul_lictor_condition{condition!="check-flapping"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has the condition {{ $labels.condition }}. `lictor doctor` there names the cause.'
      - alert: LictorCheckFlapping
        expr: consul_lictor_checks_flapping > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'On {{ $labels.instance }} the status of checks keeps changing. `lictor troubles` names them.'
