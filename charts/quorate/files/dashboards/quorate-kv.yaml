# The key-value store as clients experience it: outcomes, latency and quota.
title: "Quorate: key-value store"
about: Request outcomes, latency and storage quota
panels:
  - title: Responses per second
    about: A request that timed out was not applied and never will be. One with an unknown outcome may still be applied.
    unit: reqps
    queries:
      - expr: sum by (namespace, group, outcome) (label_replace(rate(quorate_kv_requests_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}: {{outcome}}"
  - title: Request latency (p99)
    about: If one store is slow, look at its findings on the overview, and at its members' replication lag.
    unit: s
    queries:
      - expr: histogram_quantile(0.99, sum by (namespace, group, operation, le) (label_replace(rate(quorate_kv_request_seconds_bucket{@in}[$__rate_interval]), @group)))
        legend: "{{namespace}}/{{group}}: {{operation}}"
  - title: Storage quota used
    about: At 100 % writes are refused.
    unit: percentunit
    queries:
      - expr: >-
          max by (namespace, group) (label_replace(quorate_kv_storage_bytes{@in}, @group))
          / max by (namespace, group) (label_replace(quorate_kv_storage_bytes_max{@in}, @group))
        legend: "{{namespace}}/{{group}}"
  - title: Keys and leases
    about: What each store holds. Leases that keep growing are not being revoked.
    queries:
      - expr: max by (namespace, group) (label_replace(quorate_kv_keys{@in}, @group))
        legend: "keys of {{namespace}}/{{group}}"
      - expr: max by (namespace, group) (label_replace(quorate_kv_leases{@in}, @group))
        legend: "leases of {{namespace}}/{{group}}"
  - title: Queued offline writes
    about: These writes exist only on one member's disk.
    queries:
      - expr: quorate_kv_outbox_pending{@in}
        legend: "{{namespace}}/{{member}}"
  - title: Dropped offline writes
    about: Dropped by the conflict policy, because the quorum wrote the same key in the meantime.
    queries:
      - expr: sum by (namespace, group) (label_replace(increase(quorate_kv_outbox_dropped_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}"
