# One group's members: leadership, replication lag and elections.
title: "Quorate: members"
about: Leadership, replication lag and elections
panels:
  - title: Leader
    kind: timeline
    queries:
      - expr: quorate_serving{@in}
        legend: "{{member}}"
  - title: Ready members
    kind: timeline
    queries:
      - expr: quorate_ready{@in}
        legend: "{{member}}"
  - title: Elections in the last day
    kind: stat
    queries:
      - expr: max(max_over_time(quorate_term{@in}[1d]) - min_over_time(quorate_term{@in}[1d]))
  - title: Voters
    kind: stat
    queries:
      - expr: max(quorate_voters{@in})
  - title: Restarts in the last day
    kind: stat
    queries:
      - expr: sum(changes(process_start_time_seconds{@in}[1d]))
  - title: Largest process
    kind: stat
    unit: bytes
    queries:
      - expr: max(process_resident_memory_bytes{@in})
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
