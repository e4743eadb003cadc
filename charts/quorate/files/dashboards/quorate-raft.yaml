# One group's members: leadership, replication lag and elections.
title: "Quorate: members"
about: Leadership, replication lag and elections
panels:
  - title: Leader
    kind: timeline
    states: [[follower, transparent], [leader, green]]
    queries:
      - expr: max by (namespace, member) (quorate_serving{@in})
        legend: "{{member}}"
  - title: Ready members
    kind: timeline
    states: [[not ready, red], [ready, green]]
    queries:
      - expr: max by (namespace, member) (quorate_ready{@in})
        legend: "{{member}}"
  - title: Elections in the last day
    kind: stat
    queries:
      - expr: max((max_over_time(quorate_term{@in}[1d]) - min_over_time(quorate_term{@in}[1d])) % 1000)
  - title: Voters
    kind: stat
    queries:
      - expr: max(quorate_voters{@in})
  - title: Restarts in the last day
    kind: stat
    alarm: orange
    queries:
      - expr: sum(changes(process_start_time_seconds{@in}[1d]))
  - title: Largest process
    kind: stat
    unit: bytes
    queries:
      - expr: max(process_resident_memory_bytes{@in})
  - title: Failures tolerated
    about: How many more members may fail before clients are no longer served, as the members see it.
    queries:
      - expr: max by (namespace, group) (label_replace(quorate_group_failures_tolerated{@in}, @group))
        legend: "{{namespace}}/{{group}}"
  - title: Repairs of damaged data
    about: Since each member started. A disk that keeps needing repairs should be replaced.
    queries:
      - expr: sum by (namespace, member, what) (quorate_disk_repairs_total{@in})
        legend: "{{what}} of {{member}}"
  - title: Routing lag
    about: How long a member has led without the Service routing to it.
    unit: s
    queries:
      - expr: max by (namespace, slice) (quorate_route_lag_seconds{@in})
        legend: "{{namespace}}/{{slice}}"
  - title: EndpointSlice updates
    queries:
      - expr: sum by (result) (increase(quorate_route_writes_total{@in}[$__rate_interval]))
        legend: "{{result}}"
  - title: Replication lag
    about: Log entries that each member is behind the leader. It grows if a disk or link cannot keep up with the writes.
    queries:
      - expr: quorate_member_lag_entries{@in}
        legend: "{{peer}}"
  - title: Suspicion level (phi)
    about: Output of the failure detector. At 8 or more, a member counts as unreachable.
    queries:
      - expr: quorate_member_phi{@in}
        legend: "{{peer}}, as seen by {{member}}"
  - title: Log entries per second
    unit: ops
    queries:
      - expr: max by (namespace, group) (label_replace(rate(quorate_commit_index{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}"
  - title: Retained log entries
    about: Each snapshot compacts the log.
    queries:
      - expr: quorate_last_log_index{@in} - quorate_first_log_index{@in}
        legend: "{{member}}"
  - title: Memory
    unit: bytes
    queries:
      - expr: process_resident_memory_bytes{@in}
        legend: "{{member}}"
  - title: CPU
    queries:
      - expr: rate(process_cpu_seconds_total{@in}[$__rate_interval])
        legend: "{{member}}"
