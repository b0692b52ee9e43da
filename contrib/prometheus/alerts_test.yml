# Tests of the alert rules. Run them with: promtool test rules alerts_test.yml

rule_files:
  - alerts.yml
evaluation_interval: 30s

tests:
  - name: the primary is rebooted in a pause while another member rejoins
    interval: 30s
    input_series:
      - series: 'pgfo_faults{scope="main",name="b",kind="paused"}'
        values: 1x60
      - series: 'pgfo_faults{scope="main",name="b",kind="primary-down"}'
        values: 1x60
      - series: 'pgfo_problems{scope="main",name="b",kind="paused",severity="warning",runbook="the-cluster-is-paused"}'
        values: 0x60
      - series: 'pgfo_problems{scope="main",name="b",kind="primary-down",severity="critical",runbook="the-primary-is-down"}'
        values: 0x60
      - series: 'pgfo_failover_possible{scope="main",name="b"}'
        values: 0x60
      - series: 'pgfo_planned_work{scope="main",name="b",kind="daemon-restart"}'
        values: 1x60
      - series: 'pgfo_planned_work{scope="main",name="b",kind="rejoin"}'
        values: 1x60
      - series: 'pgfo_member_lag_bytes{scope="main",name="b",member="c"}'
        values: 900000000x60
      - series: 'pgfo_daemon_up{job="pgfo",instance="a",scope="main",name="a"}'
        values: 1 0x10 stale
      - series: 'up{job="pgfo",instance="a"}'
        values: 1x11 0x48
    promql_expr_test:
      - eval_time: 30m
        expr: 'max_over_time(ALERTS{alertstate="firing"}[30m])'
        exp_samples: []

  - name: a failover is reported for 15 minutes, and its short faults are not
    interval: 30s
    input_series:
      - series: 'pgfo_problems{scope="main",name="a",kind="primary-down",severity="critical",runbook="the-primary-is-down"}'
        values: 0 0 1 0x57
      - series: 'pgfo_problems{scope="main",name="a",kind="postgres-down",severity="warning",runbook="postgresql-does-not-respond-on-a-member"}'
        values: 0 0 1 1 0x56
      - series: 'pgfo_primary{scope="main",name="a"}'
        values: 1 1 1 0x57
      - series: 'pgfo_primary{scope="main",name="b"}'
        values: 0 0 1x58
      - series: 'pgfo_last_failover_timestamp_seconds{scope="main",name="b"}'
        values: _ _ _ 60x57
    alert_rule_test:
      - eval_time: 2m
        alertname: PgfoFailoverHappened
        exp_alerts:
          - exp_labels: { scope: main, severity: warning }
            exp_annotations:
              summary: "Cluster main has failed over in the last 15 minutes. `pgfo explain --cluster main` gives the cause."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#the-primary-is-down"
    promql_expr_test:
      - eval_time: 17m
        expr: 'ALERTS'
        exp_samples: []
      - eval_time: 30m
        expr: 'max_over_time(ALERTS{alertstate="firing",alertname!="PgfoFailoverHappened"}[30m])'
        exp_samples: []

  - name: a lone witness raises the alert, but not while another member is the primary
    interval: 30s
    input_series:
      - series: 'pgfo_problems{scope="main",name="w",kind="out-of-touch",severity="critical",runbook="a-member-cannot-reach-a-quorum"}'
        values: 1x10
      - series: 'pgfo_primary{scope="main",name="a"}'
        values: 1x4 stale
    promql_expr_test:
      - eval_time: 2m
        expr: 'count(ALERTS{alertname="PgfoNoPrimary"})'
        exp_samples: []
      - eval_time: 4m
        expr: 'count(ALERTS{alertname="PgfoNoPrimary",alertstate="firing"})'
        exp_samples:
          - { labels: "{}", value: 1 }

  - name: a cluster without a primary has one alert for it
    interval: 30s
    input_series:
      - series: 'pgfo_problems{scope="main",name="a",kind="primary-down",severity="critical",runbook="the-primary-is-down"}'
        values: 1x10
      - series: 'pgfo_problems{scope="main",name="b",kind="nobody-takes-over",severity="critical",runbook="no-standby-takes-over"}'
        values: 1x10
    alert_rule_test:
      - eval_time: 1m
        alertname: PgfoNoPrimary
        exp_alerts:
          - exp_labels: { scope: main, severity: critical }
            exp_annotations:
              summary: "Cluster main has no primary, and no standby has taken over."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#the-primary-is-down"
    promql_expr_test:
      - eval_time: 5m
        expr: 'count(ALERTS)'
        exp_samples: [{ labels: '{}', value: 1 }]

  - name: an unrelated fault is reported during a pause
    interval: 30s
    input_series:
      - series: 'pgfo_planned_work{scope="main",name="a",kind="pause"}'
        values: 1x10
      - series: 'pgfo_problems{scope="main",name="a",kind="disk-full",severity="critical",runbook="a-disk-is-full"}'
        values: 1x10
      - series: 'pgfo_problems{scope="main",name="b",kind="disk-full",severity="critical",runbook="a-disk-is-full"}'
        values: 1x10
      - series: 'pgfo_problems{scope="main",name="a",kind="failover-impossible",severity="critical",runbook="no-standby-takes-over"}'
        values: 1x10
    alert_rule_test:
      - eval_time: 3m
        alertname: PgfoFault
        exp_alerts:
          - exp_labels: { scope: main, kind: disk-full, severity: critical, runbook: a-disk-is-full }
            exp_annotations:
              summary: "Cluster main has a fault of the kind disk-full. `pgfo check --cluster main` gives the remedy."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#a-disk-is-full"
      - eval_time: 3m
        alertname: PgfoFailoverImpossible
        exp_alerts:
          - exp_labels: { scope: main, severity: critical }
            exp_annotations:
              summary: "Cluster main would not fail over if its primary failed. `pgfo check --cluster main` gives the reason."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#no-standby-takes-over"
    promql_expr_test:
      - eval_time: 3m
        expr: 'count(ALERTS)'
        exp_samples: [{ labels: '{}', value: 2 }]

  - name: overdue work and a daemon that stays down are reported despite work in another cluster
    interval: 30s
    input_series:
      - series: 'pgfo_problems{scope="main",name="b",kind="planned-work-overdue",severity="warning",runbook="a-member-is-unreachable"}'
        values: 1x10
      - series: 'pgfo_planned_work{scope="main",name="b",kind="daemon-restart"}'
        values: 0x10
      - series: 'pgfo_planned_work{scope="other",name="b",kind="daemon-restart"}'
        values: 1x10
      - series: 'pgfo_daemon_up{job="pgfo",instance="a",scope="main",name="a"}'
        values: 0x10
      - series: 'up{job="pgfo",instance="c"}'
        values: 0x10
    alert_rule_test:
      - eval_time: 3m
        alertname: PgfoPlannedWorkOverdue
        exp_alerts:
          - exp_labels: { scope: main, severity: warning, runbook: a-member-is-unreachable }
            exp_annotations:
              summary: "Planned work in cluster main is overdue or stuck. `pgfo check --cluster main` names it."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#a-member-is-unreachable"
      - eval_time: 3m
        alertname: PgfoDaemonDown
        exp_alerts:
          - exp_labels: { scope: main, name: a, severity: critical }
            exp_annotations:
              summary: "The daemon of a in cluster main is stopped or hangs."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#a-member-is-unreachable"
      - eval_time: 3m
        alertname: PgfoScrapeFails
        exp_alerts:
          - exp_labels: { job: pgfo, instance: c, severity: critical }
            exp_annotations:
              summary: "Prometheus cannot scrape pgfo on c."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#a-member-is-unreachable"
    promql_expr_test:
      - eval_time: 3m
        expr: 'count(ALERTS)'
        exp_samples: [{ labels: '{}', value: 3 }]

  - name: two primaries, lost commits and a lagging standby are reported
    interval: 30s
    input_series:
      - series: 'pgfo_primary{scope="main",name="a"}'
        values: 1x40
      - series: 'pgfo_primary{scope="main",name="b"}'
        values: 1x40
      - series: 'pgfo_problems{scope="main",name="a",kind="commits-lost",severity="warning",runbook="commits-were-lost"}'
        values: 1x40
      - series: 'pgfo_member_lag_bytes{scope="main",name="a",member="c"}'
        values: 900000000x40
    alert_rule_test:
      - eval_time: 3m
        alertname: PgfoSeveralPrimaries
        exp_alerts:
          - exp_labels: { scope: main, severity: critical }
            exp_annotations:
              summary: "Several members of cluster main are the primary, or two clusters have that name."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#a-primary-was-promoted-without-an-election"
      - eval_time: 0m
        alertname: PgfoCommitsLost
        exp_alerts:
          - exp_labels: { scope: main, severity: warning }
            exp_annotations:
              summary: "The primary of cluster main lacks commits that clients may have seen succeed."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#commits-were-lost"
      - eval_time: 16m
        alertname: PgfoStandbyBehind
        exp_alerts:
          - exp_labels: { scope: main, member: c, severity: warning }
            exp_annotations:
              summary: "Standby c of cluster main lacks more than 256 MB of WAL."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#all-standbys-are-far-behind"
    promql_expr_test:
      - eval_time: 16m
        expr: 'count(ALERTS)'
        exp_samples: [{ labels: '{}', value: 3 }]

  - name: commits wait, go on with one copy, and the election then waits for the lost primary
    interval: 30s
    input_series:
      - series: 'pgfo_problems{scope="main",name="b",kind="commits-wait",severity="critical",runbook="commits-wait-for-a-standby"}'
        values: 0 1 1 0x20
      - series: 'pgfo_problems{scope="main",name="b",kind="copies-missing",severity="warning",runbook="commits-have-too-few-copies"}'
        values: 0 0 0 1x6 0x13
      - series: 'pgfo_problems{scope="main",name="b",kind="member-needed",severity="critical",runbook="the-election-waits-for-a-member"}'
        values: 0x9 1x13
      - series: 'pgfo_member_needed{scope="main",name="b",member="a"}'
        values: 0x9 1x13
      - series: 'pgfo_member_needed{scope="main",name="b",member="b"}'
        values: 0x23
    alert_rule_test:
      - eval_time: 30s
        alertname: PgfoCommitsWait
        exp_alerts:
          - exp_labels: { scope: main, severity: critical }
            exp_annotations:
              summary: "No commit completes in cluster main, because too few standbys confirm."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#commits-wait-for-a-standby"
      - eval_time: 4m
        alertname: PgfoCopiesMissing
        exp_alerts:
          - exp_labels: { scope: main, severity: warning }
            exp_annotations:
              summary: "Commits in cluster main have fewer copies than configured. `pgfo check --cluster main` names the standby."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#commits-have-too-few-copies"
      - eval_time: 8m
        alertname: PgfoMemberNeeded
        exp_alerts:
          - exp_labels: { scope: main, member: a, severity: critical }
            exp_annotations:
              summary: "The election in cluster main waits for a, which may have the only copy of a commit."
              runbook_url: "file:///usr/share/doc/pgfo/runbook.md#the-election-waits-for-a-member"
    promql_expr_test:
      - eval_time: 10m
        expr: 'max_over_time(ALERTS{alertname="PgfoFault"}[10m])'
        exp_samples: []

  - name: one copy during planned work fires no alert
    interval: 30s
    input_series:
      - series: 'pgfo_commit_copies{scope="main",name="a"}'
        values: 1x20
      - series: 'pgfo_faults{scope="main",name="a",kind="copies-missing"}'
        values: 1x20
      - series: 'pgfo_problems{scope="main",name="a",kind="copies-missing",severity="warning",runbook="commits-have-too-few-copies"}'
        values: 0x20
    promql_expr_test:
      - eval_time: 10m
        expr: 'max_over_time(ALERTS[10m])'
        exp_samples: []

  - name: a member in maintenance fires no alert, unlike another member and its namesake in another cluster
    interval: 30s
    input_series:
      - series: 'pgfo_member_maintenance{scope="main",name="a",member="b"}'
        values: 1x40
      - series: 'pgfo_member_maintenance{scope="main",name="a",member="c"}'
        values: 0x40
      - series: 'pgfo_member_lag_bytes{scope="main",name="a",member="b"}'
        values: 900000000x40
      - series: 'pgfo_member_lag_bytes{scope="main",name="a",member="c"}'
        values: 900000000x40
      - series: 'pgfo_member_lag_bytes{scope="other",name="a",member="b"}'
        values: 900000000x40
      - series: 'pgfo_daemon_up{job="pgfo",instance="b",scope="main",name="b"}'
        values: 1 0x10 stale
      - series: 'up{job="pgfo",instance="b"}'
        values: 1x11 0x28
      - series: 'pgfo_daemon_up{job="pgfo",instance="c",scope="main",name="c"}'
        values: 1 0x10 stale
      - series: 'up{job="pgfo",instance="c"}'
        values: 1x11 0x28
      - series: 'pgfo_daemon_up{job="pgfo",instance="other-b",scope="other",name="b"}'
        values: 1 0x10 stale
      - series: 'up{job="pgfo",instance="other-b"}'
        values: 1x11 0x28
    promql_expr_test:
      - eval_time: 20m
        expr: 'max by (alertname, scope, name, member, instance) (max_over_time(ALERTS{alertstate="firing"}[20m]))'
        exp_samples:
          - { labels: '{alertname="PgfoDaemonDown",scope="main",name="c"}', value: 1 }
          - { labels: '{alertname="PgfoDaemonDown",scope="other",name="b"}', value: 1 }
          - { labels: '{alertname="PgfoScrapeFails",instance="c"}', value: 1 }
          - { labels: '{alertname="PgfoScrapeFails",instance="other-b"}', value: 1 }
          - { labels: '{alertname="PgfoStandbyBehind",scope="main",member="c"}', value: 1 }
          - { labels: '{alertname="PgfoStandbyBehind",scope="other",member="b"}', value: 1 }
