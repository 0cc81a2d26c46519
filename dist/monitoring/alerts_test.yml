# promtool test rules dist/monitoring/alerts_test.yml
# Each case has a healthy cluster beside the one with the fault. Samples are a minute apart.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: clusters that differ in any one label have their own leaders
    interval: 1m
    input_series:
      - { series: 'consul_server_isLeader{job="a", instance="1", datacenter="dc1"}', values: 1x20 }
      - { series: 'consul_server_isLeader{job="a", instance="2", datacenter="dc2"}', values: 1x9 0x10 }
      - { series: 'consul_server_isLeader{job="b", instance="3", datacenter="dc2"}', values: 1x20 }
      - { series: 'consul_server_isLeader{job="a", instance="4", datacenter="dc2", cluster="staging"}', values: 1x20 }
      - { series: 'consul_server_isLeader{job="a", instance="5", datacenter="dc2", namespace="test"}', values: 1x20 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 9m, exp_samples: [] }
    alert_rule_test:
      - alertname: LictorNoLeader
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, job: a, datacenter: dc2 }
            exp_annotations: &no_leader
              summary: No server that Prometheus reaches is the leader. Without one, nothing can be written.

  - name: a change of the leader does not page
    interval: 1m
    input_series:
      - { series: 'consul_server_isLeader{cluster="a", instance="1"}', values: 1x4 0x10 }
      - { series: 'consul_server_isLeader{cluster="a", instance="2"}', values: 0x5 1x9 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[15m])', eval_time: 14m, exp_samples: [] }

  - name: a cluster whose servers are all down pages for as long as they are targets, and other programs do not
    interval: 1m
    input_series:
      - { series: 'up{job="lictor", cluster="a", instance="1"}', values: 1x200 }
      - { series: 'consul_server_isLeader{job="lictor", cluster="a", instance="1"}', values: 1x200 }
      - { series: 'consul_members_servers{job="lictor", cluster="a", instance="1"}', values: 1x200 }
      - { series: 'up{job="lictor", cluster="b", instance="2"}', values: 1x4 0x180 stale }
      - { series: 'consul_server_isLeader{job="lictor", cluster="b", instance="2"}', values: 1x4 stale }
      - { series: 'consul_members_servers{job="lictor", cluster="b", instance="2"}', values: 1x4 stale }
      - { series: 'up{job="other", instance="3"}', values: 0x200 }
    alert_rule_test:
      - alertname: LictorNoLeader
        eval_time: 3h
        exp_alerts:
          - { exp_labels: { severity: critical, job: lictor, cluster: b }, exp_annotations: *no_leader }
      - alertname: LictorTargetDown
        eval_time: 3h
        exp_alerts:
          - exp_labels: { severity: warning, job: lictor, cluster: b, instance: "2" }
            exp_annotations: { summary: Prometheus cannot scrape 2. }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 195m, exp_samples: [] }

  - name: servers that vanish from service discovery page for an hour
    interval: 1m
    input_series:
      - { series: 'consul_server_isLeader{cluster="a", instance="1"}', values: 1x80 }
      - { series: 'consul_server_isLeader{cluster="b", instance="2"}', values: 1x4 stale }
    alert_rule_test:
      - alertname: LictorNoLeader
        eval_time: 50m
        exp_alerts:
          - { exp_labels: { severity: critical, cluster: b }, exp_annotations: *no_leader }
      - { alertname: LictorNoLeader, eval_time: 70m, exp_alerts: [] }

  - name: a new label does not page
    interval: 1m
    input_series:
      - { series: 'consul_server_isLeader{instance="1"}', values: 1x4 stale }
      - { series: 'consul_server_isLeader{instance="1", cluster="a"}', values: _x5 1x10 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 10m, exp_samples: [] }

  - name: clusters without labels of their own are reported, and do not page
    interval: 1m
    input_series:
      - { series: 'consul_server_isLeader{job="lictor", instance="1"}', values: 1x10 }
      - { series: 'consul_server_isLeader{job="lictor", instance="2"}', values: 1x10 }
    alert_rule_test:
      - { alertname: LictorNoLeader, eval_time: 10m, exp_alerts: [] }
      - alertname: LictorSeveralLeaders
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: lictor }
            exp_annotations:
              summary: Several clusters have the same labels, so one can lose its leader unnoticed. Give each its own label `cluster`.

  - name: gauges with a host name are reported as missing
    interval: 1m
    input_series:
      - { series: 'consul_host1_server_isLeader{job="lictor", instance="1"}', values: 1x10 }
    alert_rule_test:
      - alertname: LictorNoMetrics
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: Prometheus has no metrics of any server. Check its token, and `telemetry` on the servers.

  - name: each outage has its own alert, which outlasts an election, whatever labels the targets have
    interval: 1m
    input_series:
      - { series: 'consul_lictor_trouble{instance="1", service="lictor", cause="unavailable"}', values: 0x10 stale }
      - { series: 'consul_lictor_trouble{instance="1", service="lictor", cause="unavailable", service_name="demo"}', values: 1x10 stale }
      - { series: 'consul_lictor_trouble{instance="1", service="lictor", cause="unavailable", service_name="pay"}', values: _x5 1x5 stale }
      - { series: 'consul_lictor_trouble{instance="1", service="lictor", cause="below-minimum", service_name="pay"}', values: _x5 1x5 stale }
      - { series: 'consul_lictor_trouble{instance="2", service="lictor", cause="unavailable"}', values: _x13 0x5 }
      - { series: 'consul_lictor_trouble{instance="2", service="lictor", cause="unavailable", service_name="pay"}', values: _x13 1x5 }
    alert_rule_test:
      - alertname: LictorServiceUnavailable
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, service: demo }
            exp_annotations: { summary: The service demo is down. `lictor troubles` shows the causes. }
          - &payments
            exp_labels: { severity: critical, service: pay }
            exp_annotations: { summary: The service pay is down. `lictor troubles` shows the causes. }
      - { alertname: LictorServiceUnavailable, eval_time: 13m, exp_alerts: [*payments] }
      - { alertname: LictorServiceBelowMinimum, eval_time: 7m, exp_alerts: [] }

  - name: a short outage and a missing service do not page, and a minimum and hidden services do
    interval: 1m
    input_series:
      - { series: 'consul_lictor_trouble{cause="unavailable", service_name="job"}', values: _x6 1 1 stale }
      - { series: 'consul_lictor_trouble{cause="unavailable"}', values: 0x10 3x10 }
      - { series: 'consul_lictor_trouble{cause="missing", service_name="blue"}', values: 1x20 }
      - { series: 'consul_lictor_trouble{cause="below-minimum", service_name="web"}', values: _x10 1x10 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing", severity="critical"}[15m])', eval_time: 11m, exp_samples: [] }
    alert_rule_test:
      - alertname: LictorServiceMissing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, service: blue }
            exp_annotations:
              summary: Callers look up blue, which has no instance. `lictor troubles` shows how to declare a service needed or optional.
      - alertname: LictorServiceBelowMinimum
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, service: web }
            exp_annotations: { summary: The service web is below its minimum. `lictor troubles` shows the causes. }
      - alertname: LictorServiceUnavailable
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: { summary: 'Unnamed services that are down: 3. `lictor troubles` shows the causes.' }

  - name: the alerts of a failed server name its node, and end with its cluster
    interval: 1m
    input_series:
      - { series: 'consul_lictor_trouble{cause="failed", kind="node", node_name="s3"}', values: 1x20 stale }
      - { series: 'consul_lictor_trouble{cause="critical", kind="node", node_name="s3"}', values: 1x20 stale }
      - { series: 'consul_lictor_trouble{cause="unhealthy", kind="server", node_name="s3", datacenter="dc1"}', values: 1x20 stale }
    promql_expr_test:
      - { expr: 'ALERTS{alertname!="LictorNoMetrics"}', eval_time: 25m, exp_samples: [] }
    alert_rule_test:
      - alertname: LictorMemberFailed
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, node: s3 }
            exp_annotations:
              summary: The agent on s3 has failed. `lictor force-leave` removes one that is gone. A server then needs a replacement.
      - alertname: LictorTrouble
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, kind: node, node: s3 }
            exp_annotations: { summary: The node s3 has a critical trouble. `lictor troubles` shows the details. }
      - alertname: LictorServerUnhealthy
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, node: s3, datacenter: dc1 }
            exp_annotations: { summary: The server s3 is unhealthy. `lictor operator autopilot state` shows the details. }

  - name: a trouble of the cluster needs no name
    interval: 1m
    input_series:
      - { series: 'consul_lictor_trouble{cause="critical", kind="cluster"}', values: 1x20 }
    alert_rule_test:
      - alertname: LictorTrouble
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, kind: cluster }
            exp_annotations: { summary: The cluster has a critical trouble. `lictor troubles` shows the details. }

  - name: a lost server is not hidden by a healthy cluster, and a single server has none to spare by design
    interval: 1m
    input_series:
      - { series: 'consul_autopilot_failure_tolerance{cluster="healthy"}', values: 1x10 }
      - { series: 'consul_lictor_trouble{cluster="healthy", cause="unhealthy", kind="server"}', values: 0x10 }
      - { series: 'consul_raft_peers{cluster="healthy"}', values: 3x10 }
      - { series: 'consul_autopilot_failure_tolerance{cluster="single"}', values: 0x10 }
      - { series: 'consul_raft_peers{cluster="single"}', values: 1x10 }
      - { series: 'consul_autopilot_failure_tolerance{cluster="degraded"}', values: 0x10 }
      - { series: 'consul_lictor_trouble{cluster="degraded", cause="unhealthy", kind="server"}', values: 1x10 }
      - { series: 'consul_raft_peers{cluster="degraded"}', values: 3x10 }
      - { series: 'consul_autopilot_failure_tolerance{cluster="shrunk"}', values: 0x10 }
      - { series: 'consul_raft_peers{cluster="shrunk"}', values: 2x10 }
      - { series: 'consul_lictor_condition{cluster="shrunk", condition="too-few-servers"}', values: 1x10 }
    alert_rule_test:
      - alertname: LictorNoServerToSpare
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: degraded }
            exp_annotations: &no_spare { summary: 'If one more server fails, nothing can be written. Repair or replace the missing servers.' }
          - { exp_labels: { severity: warning, cluster: shrunk }, exp_annotations: *no_spare }
      - alertname: LictorServerUnhealthy
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: degraded }
            exp_annotations: { summary: A server is unhealthy. `lictor operator autopilot state` shows the details. }

  - name: elections of different clusters do not add up
    interval: 1m
    input_series:
      - { series: 'consul_raft_state_leader{cluster="a", instance="1"}', values: 0x9 1x4 2x5 }
      - { series: 'consul_raft_state_leader{cluster="b", instance="2"}', values: 0x9 1x10 }
      - { series: 'consul_raft_state_leader{cluster="c", instance="3"}', values: 0x9 1x4 2x5 }
      - { series: 'consul_raft_state_leader{cluster="c", instance="4"}', values: 0x12 1x7 }
    alert_rule_test:
      - alertname: LictorElections
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c }
            exp_annotations: { summary: Leaders change again and again. Look for slow disks and networks. }

  - name: a slow cluster is not hidden by a busy one
    interval: 1m
    input_series:
      - { series: 'consul_lictor_commit_seconds_bucket{cluster="busy", le="0.25"}', values: 0+100000x20 }
      - { series: 'consul_lictor_commit_seconds_bucket{cluster="busy", le="1"}', values: 0+100000x20 }
      - { series: 'consul_lictor_commit_seconds_bucket{cluster="busy", le="+Inf"}', values: 0+100000x20 }
      - { series: 'consul_lictor_commit_seconds_bucket{cluster="slow", le="0.25"}', values: 0+50x20 }
      - { series: 'consul_lictor_commit_seconds_bucket{cluster="slow", le="1"}', values: 0+100x20 }
      - { series: 'consul_lictor_commit_seconds_bucket{cluster="slow", le="+Inf"}', values: 0+100x20 }
      - { series: 'consul_lictor_propagation_catalog_seconds_bucket{cluster="busy", le="2.5"}', values: 0+100000x20 }
      - { series: 'consul_lictor_propagation_catalog_seconds_bucket{cluster="busy", le="10"}', values: 0+100000x20 }
      - { series: 'consul_lictor_propagation_catalog_seconds_bucket{cluster="busy", le="+Inf"}', values: 0+100000x20 }
      - { series: 'consul_lictor_propagation_catalog_seconds_bucket{cluster="slow", le="2.5"}', values: 0+50x20 }
      - { series: 'consul_lictor_propagation_catalog_seconds_bucket{cluster="slow", le="10"}', values: 0+100x20 }
      - { series: 'consul_lictor_propagation_catalog_seconds_bucket{cluster="slow", le="+Inf"}', values: 0+100x20 }
    alert_rule_test:
      - alertname: LictorSlowWrites
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: slow }
            exp_annotations: { summary: One write in a hundred takes longer than 250 ms. }
      - alertname: LictorSlowPropagation
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: slow }
            exp_annotations:
              summary: Failed instances stay in DNS for seconds. Agents do not reach the servers, or these are overloaded.

  - name: an overload alerts, and a burst does not
    interval: 1m
    input_series:
      - { series: 'consul_lictor_queue_delay_sum{instance="s1", class="write"}', values: 0+9000x10 }
      - { series: 'consul_lictor_queue_delay_count{instance="s1", class="write"}', values: 0+10x10 }
      - { series: 'consul_lictor_queue_refused{instance="s2", class="background"}', values: 0+1x10 }
      - { series: 'consul_lictor_queue_refused{instance="burst", class="read"}', values: 0x8 500 500 }
      - { series: 'consul_lictor_queue_delay_sum{instance="busy", class="read"}', values: 0+9000x10 }
      - { series: 'consul_lictor_queue_delay_count{instance="busy", class="read"}', values: 0+1000x10 }
    alert_rule_test:
      - alertname: LictorServerOverloaded
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: s1 }
            exp_annotations: { summary: 'Requests wait at s1, or are refused. `lictor troubles` names the callers that cause it.' }
          - exp_labels: { severity: warning, instance: s2 }
            exp_annotations: { summary: 'Requests wait at s2, or are refused. `lictor troubles` names the callers that cause it.' }

  - name: lasting problems of an agent name it
    interval: 1m
    input_series:
      - { series: 'consul_memberlist_health_score{instance="well"}', values: 0x17 8x2 }
      - { series: 'consul_lictor_condition{instance="well", condition="certificate-expiring"}', values: 0x17 1x2 }
      - { series: 'consul_lictor_checks_flapping{instance="well"}', values: 0x17 1x2 }
      - { series: 'consul_memberlist_health_score{instance="web1"}', values: 8x20 }
      - { series: 'consul_lictor_condition{instance="web1", condition="certificate-expiring"}', values: 1x20 }
      - { series: 'consul_lictor_checks_flapping{instance="web1"}', values: 1x20 }
      - { series: 'consul_lictor_tls_expiring{instance="well"}', values: 0x20 }
      - { series: 'consul_lictor_tls_expiring{instance="web1"}', values: 1x20 }
    alert_rule_test:
      - alertname: LictorAgentCutOff
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: web1 }
            exp_annotations: { summary: 'web1 is cut off from other members, or overloaded.' }
      - alertname: LictorAgentCondition
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: web1, condition: certificate-expiring }
            exp_annotations: { summary: web1 has the condition certificate-expiring. `lictor doctor` there names the cause. }
      - alertname: LictorCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, instance: web1 }
            exp_annotations: { summary: 'A certificate or the CA of web1 expires within a week, or has expired. `lictor doctor` there names it.' }
      - alertname: LictorCheckFlapping
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: web1 }
            exp_annotations: { summary: On web1 the status of checks keeps changing. `lictor troubles` names them. }
