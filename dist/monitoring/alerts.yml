# Alerts for Prometheus. They need `disable_hostname = true` in the agents' telemetry.
groups:
  - name: lictor
    rules:
      - alert: LictorNoLeader
        expr: (sum(consul_server_isLeader) or vector(0)) != 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The cluster has no leader, or several servers claim to lead. Nothing can be written.
      - alert: LictorNoServerToSpare
        expr: max(consul_autopilot_failure_tolerance) == 0 and max(consul_raft_peers) >= 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: If one more server fails, nothing can be written.
      - alert: LictorServerUnhealthy
        expr: min(consul_autopilot_healthy) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A server is unhealthy. `lictor operator autopilot state` names it.
      - alert: LictorElections
        expr: sum(increase(consul_raft_state_leader[15m])) > 2
        labels: { severity: warning }
        annotations:
          summary: Leaders change again and again. Look for slow disks and networks.
      - alert: LictorSlowWrites
        expr: histogram_quantile(0.99, sum by (le) (rate(consul_lictor_commit_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: One write in a hundred takes longer than 250 ms.
      - alert: LictorSlowPropagation
        expr: histogram_quantile(0.99, sum by (le) (rate(consul_lictor_propagation_catalog_seconds_bucket[5m]))) > 2.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Failed instances stay in DNS for seconds. Agents do not reach the servers, or these are overloaded.
      - alert: LictorAgentCutOff
        expr: consul_memberlist_health_score > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is cut off from other members, or overloaded.'
      - alert: LictorAgentCondition
        expr: consul_lictor_conditions_active > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has found a problem with itself. `lictor doctor` there names the cause.'
      - alert: LictorCheckFlapping
        expr: consul_lictor_checks_flapping > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'On {{ $labels.instance }} the status of checks keeps changing. `lictor check history` shows when.'
