# Alert rules for pgfo. Test changes with: promtool test rules alerts_test.yml
#
# pgfo_problems omits the faults that planned work explains, so no rule needs a silence for a pause, a switchover, a restart or maintenance.
# Every member reports the whole cluster, and the rules combine these reports into one alert.
# The links name the runbook that the package installs. If you publish it on a web server, replace the part before the "#".

groups:
  - name: pgfo
    rules:
      - alert: PgfoNoPrimary
        # A member without a quorum cannot know that the primary is down. It counts if no scraped member is the primary.
        expr: |
          max by (scope) (pgfo_problems{kind=~"primary-down|nobody-takes-over"}) > 0
          or (max by (scope) (pgfo_problems{kind="out-of-touch"}) > 0 unless on (scope) pgfo_primary == 1)
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.scope }} has no primary, and no standby has taken over."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#the-primary-is-down"

      # The members are scraped at different times, so a failover can show two primaries for one scrape interval.
      - alert: PgfoSeveralPrimaries
        expr: count by (scope) (max by (scope, name) (pgfo_primary) == 1) > 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Several members of cluster {{ $labels.scope }} are the primary, or two clusters have that name."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#a-primary-was-promoted-without-an-election"

      # The severity is a warning in manual mode and in shadow mode, and critical otherwise.
      - alert: PgfoFailoverImpossible
        expr: max by (scope, severity) (pgfo_problems{kind="failover-impossible"}) > 0
        for: 2m
        annotations:
          summary: "Cluster {{ $labels.scope }} would not fail over if its primary failed. `pgfo check --cluster {{ $labels.scope }}` gives the reason."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#no-standby-takes-over"

      - alert: PgfoCommitsLost
        expr: max by (scope) (pgfo_problems{kind="commits-lost"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "The primary of cluster {{ $labels.scope }} lacks commits that clients may have seen succeed."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#commits-were-lost"

      # The daemon reports this problem only once the wait has outlasted a lease, so the rule adds no delay.
      - alert: PgfoCommitsWait
        expr: max by (scope) (pgfo_problems{kind="commits-wait"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "No commit completes in cluster {{ $labels.scope }}, because too few standbys confirm."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#commits-wait-for-a-standby"

      - alert: PgfoMemberNeeded
        expr: |
          max by (scope, member) (pgfo_member_needed) == 1
          and on (scope) pgfo_problems{kind="member-needed"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The election in cluster {{ $labels.scope }} waits for {{ $labels.member }}, which may have the only copy of a commit."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#the-election-waits-for-a-member"

      - alert: PgfoCopiesMissing
        expr: max by (scope) (pgfo_problems{kind="copies-missing"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Commits in cluster {{ $labels.scope }} have fewer copies than configured. `pgfo check --cluster {{ $labels.scope }}` names the standby."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#commits-have-too-few-copies"

      - alert: PgfoPlannedWorkOverdue
        expr: max by (scope, runbook) (pgfo_problems{kind="planned-work-overdue"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Planned work in cluster {{ $labels.scope }} is overdue or stuck. `pgfo check --cluster {{ $labels.scope }}` names it."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#{{ $labels.runbook }}"

      # This rule covers every kind that has no rule of its own, including the kinds of later releases.
      - alert: PgfoFault
        expr: |
          max by (scope, kind, severity, runbook) (
            pgfo_problems{kind!~"primary-down|nobody-takes-over|failover-impossible|commits-lost|commits-wait|member-needed|copies-missing|planned-work-overdue"}
          ) > 0
        for: 1m
        annotations:
          summary: "Cluster {{ $labels.scope }} has a fault of the kind {{ $labels.kind }}. `pgfo check --cluster {{ $labels.scope }}` gives the remedy."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#{{ $labels.runbook }}"

      # The counters are not used here, because they can decrease when a daemon restarts.
      - alert: PgfoFailoverHappened
        expr: time() - max by (scope) (pgfo_last_failover_timestamp_seconds) < 900
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.scope }} has failed over in the last 15 minutes. `pgfo explain --cluster {{ $labels.scope }}` gives the cause."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#the-primary-is-down"

      - alert: PgfoStandbyBehind
        expr: |
          min by (scope, member) (pgfo_member_lag_bytes) > 256 * 1024 * 1024
          unless on (scope) pgfo_planned_work{kind=~"rejoin|join|restart"} == 1
          unless on (scope, member) pgfo_member_maintenance == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Standby {{ $labels.member }} of cluster {{ $labels.scope }} lacks more than 256 MB of WAL."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#all-standbys-are-far-behind"

      # The other members know whether a daemon was stopped on purpose.
      - alert: PgfoDaemonDown
        expr: |
          max by (scope, name) (pgfo_daemon_up) == 0
          unless on (scope) pgfo_planned_work{kind="daemon-restart"} == 1
          unless on (scope, name) label_replace(pgfo_member_maintenance == 1, "name", "$1", "member", "(.+)")
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The daemon of {{ $labels.name }} in cluster {{ $labels.scope }} is stopped or hangs."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#a-member-is-unreachable"

      - alert: PgfoScrapeFails
        expr: |
          up{job="pgfo"} == 0
          unless on (job, instance) (
            last_over_time(pgfo_daemon_up[1d]) and on (scope) pgfo_planned_work{kind="daemon-restart"} == 1
          )
          unless on (job, instance) (
            last_over_time(pgfo_daemon_up[1d]) and on (scope, name) label_replace(pgfo_member_maintenance == 1, "name", "$1", "member", "(.+)")
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape pgfo on {{ $labels.instance }}."
          runbook_url: "file:///usr/share/doc/pgfo/runbook.md#a-member-is-unreachable"
