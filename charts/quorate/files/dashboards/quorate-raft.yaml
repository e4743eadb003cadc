# One group's members: leadership, replication lag and elections.
title: "Quorate: members"
about: Leadership, replication lag and elections
panels:
  - title: Leader
    about: Which member serves. Each change is a failover or a planned transfer.
    kind: timeline
    states: [[follower, transparent], [leader, green]]
    queries:
      - expr: max by (namespace, member) (quorate_serving{@in})
        legend: "{{namespace}}/{{member}}"
  - title: Ready members
    about: A member is ready once it has joined and caught up.
    kind: timeline
    states: [[not ready, red], [ready, green]]
    queries:
      - expr: max by (namespace, member) (quorate_ready{@in})
        legend: "{{namespace}}/{{member}}"
  - title: Elections in the last day
    about: The most in any selected group. The members' logs have the reason of each.
    kind: stat
    queries:
      - expr: max((max_over_time(quorate_term{@in}[1d]) - min_over_time(quorate_term{@in}[1d])) % 1000)
  - title: Voters
    about: The most in any selected group. During a replacement there is one more than usual.
    kind: stat
    queries:
      - expr: max(quorate_voters{@in})
  - title: Restarts in the last day
    about: Of all selected members. `kubectl quorate logs --previous` shows why.
    kind: stat
    alarm: orange
    queries:
      - expr: sum(changes(process_start_time_seconds{@in}[1d]))
  - title: Largest process
    about: The resident memory of the largest selected member.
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
        legend: "{{what}} of {{namespace}}/{{member}}"
  - title: Routing lag
    about: How long a member has led without the Service routing to it.
    unit: s
    queries:
      - expr: max by (namespace, slice) (quorate_route_lag_seconds{@in})
        legend: "{{namespace}}/{{slice}}"
  - title: EndpointSlice updates
    about: A new leader writes the slice once. Any result but `written` delays clients.
    queries:
      - expr: sum by (namespace, group, result) (label_replace(increase(quorate_route_writes_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}: {{result}}"
  - title: Replication lag
    about: Log entries that each member is behind the leader. It grows if a disk or link cannot keep up with the writes.
    queries:
      - expr: quorate_member_lag_entries{@in}
        legend: "{{namespace}}/{{peer}}"
  - title: Suspicion level (phi)
    about: Output of the failure detector. At 8 or more, a member counts as unreachable.
    queries:
      - expr: quorate_member_phi{@in}
        legend: "{{namespace}}/{{peer}}, as seen by {{member}}"
  - title: Promise
    about: How long the members wait for a dead leader. It grows when the healthiest majority has slow disks, links or CPUs.
    unit: s
    queries:
      - expr: max by (namespace, group) (label_replace(quorate_promise_seconds{@in}, @group))
        legend: "{{namespace}}/{{group}}"
  - title: Log entries per second
    about: The rate of commits. An idle group commits nothing.
    unit: ops
    queries:
      - expr: max by (namespace, group) (label_replace(rate(quorate_commit_index{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}"
  - title: Retained log entries
    about: Each snapshot compacts the log.
    queries:
      - expr: quorate_last_log_index{@in} - quorate_first_log_index{@in}
        legend: "{{namespace}}/{{member}}"
  - title: Memory
    about: Resident memory. A store's follows its data.
    unit: bytes
    queries:
      - expr: process_resident_memory_bytes{@in}
        legend: "{{namespace}}/{{member}}"
  - title: CPU
    about: Cores in use. A member at its CPU limit misses heartbeats.
    queries:
      - expr: rate(process_cpu_seconds_total{@in}[$__rate_interval])
        legend: "{{namespace}}/{{member}}"
