# The operator: health, reconcile errors and load on the API server.
title: "Quorate: operator"
about: Operator health and API server load
panels:
  - title: Active operators
    about: One replica is active; the others stand by.
    kind: stat
    alarm: zero
    queries:
      - expr: sum(quorate_operator_leader) or vector(0)
  - title: Resources
    about: The groups that the operator watches.
    kind: stat
    queries:
      - expr: sum(quorate_operator_resources)
  - title: Resources that are not ready
    about: "`kubectl get quorate -A` lists them."
    kind: stat
    alarm: orange
    queries:
      - expr: count(quorate_resource_condition{namespace=~"$namespace", condition="Ready"} == 0) or @none
  - title: Degraded resources
    about: These groups need an administrator, or run with reduced redundancy.
    kind: stat
    alarm: orange
    queries:
      - expr: count(quorate_resource_condition{namespace=~"$namespace", condition="Degraded"} == 1) or @none
  - title: Reconciles per second
    about: Each group is reconciled at least every 10 s. The operator's log has the errors.
    unit: ops
    queries:
      - expr: sum by (kind, result) (rate(quorate_operator_reconciles_total[$__rate_interval]))
        legend: "{{kind}}: {{result}}"
  - title: Reconcile duration (p99)
    about: Most of it is spent waiting for members and for the API server.
    unit: s
    queries:
      - expr: histogram_quantile(0.99, sum by (kind, le) (rate(quorate_operator_reconcile_seconds_bucket[$__rate_interval])))
        legend: "{{kind}}"
  - title: API server requests per second
    about: An idle operator only renews its lease.
    unit: reqps
    queries:
      - expr: sum by (purpose, method) (rate(quorate_operator_api_requests_total[$__rate_interval]))
        legend: "{{purpose}}: {{method}}"
  - title: Backups
    about: Whether the latest scheduled backup is in the archive, or else whether continuous backup is less than a minute behind.
    kind: timeline
    states: [[missed, red], [in the archive, green]]
    queries:
      - expr: >-
          max by (namespace, group) (label_replace(quorate_resource_condition{@of, condition="BackedUp"}, "group", "$1", "name", "(.+)"))
          or max by (namespace, group) (label_replace(quorate_backup_lag_seconds{@in}, @group)) < bool 60
        legend: "{{namespace}}/{{group}}"
