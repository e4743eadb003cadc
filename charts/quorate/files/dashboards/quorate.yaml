# All groups at a glance: outages, and what needs attention soon. `@none` is 0 while an operator reports, and else unknown.
title: Quorate
about: All groups at a glance
panels:
  - title: Verdicts
    about: The health of each group, as in its resource's condition Healthy. A group that hibernates has none.
    kind: timeline
    wide: true
    states: [[healthy, green], [degraded, orange], [down, red], [unknown, purple]]
    queries:
      - expr: >-
          max by (namespace, kind, name) (0 * quorate_resource_health{@of, health="healthy"}
          or 1 * quorate_resource_health{@of, health="degraded"} or 2 * quorate_resource_health{@of, health="down"}
          or 3 * quorate_resource_health{@of, health="unknown"})
        legend: "{{kind}} {{namespace}}/{{name}}"
  - title: Groups that are down
    about: Clients are not served, or the operator cannot tell.
    kind: stat
    alarm: red
    queries:
      - expr: >-
          count(max by (namespace, kind, name) (quorate_resource_condition{@of, condition="Available"}) == 0
          unless on (namespace, kind, name) quorate_resource_condition{condition="Hibernated"}
          or max by (namespace, kind, name) (quorate_resource_health{@of, health="down"})) or @none
  - title: Degraded groups
    about: Clients are served, but the group needs help.
    kind: stat
    alarm: orange
    queries:
      - expr: count(max by (namespace, kind, name) (quorate_resource_health{@of, health="degraded"})) or @none
  - title: Groups without a pod
    about: No member reports metrics.
    kind: stat
    alarm: red
    queries:
      - expr: >-
          count(max by (namespace, group) (label_replace(quorate_resource_condition{@of, condition="Ready"}
          unless on (namespace, kind, name) quorate_resource_condition{condition="Hibernated"}, "group", "$1", "name", "(.+)"))
          unless on (namespace, group) label_replace(quorate_ready, @group)) or @none
  - title: Groups without a leader
    kind: stat
    alarm: red
    queries:
      - expr: >-
          count(max by (namespace, group) (label_replace(quorate_serving{@in}, @group)) == 0
          or max by (namespace, group) (label_replace(quorate_resource_condition{@of, condition="LeaderElected"}
          unless on (namespace, kind, name) quorate_resource_condition{condition="Hibernated"}, "group", "$1", "name", "(.+)")) == 0)
          or @none
  - title: Members that are not ready
    about: Not joined, not caught up, or stopping.
    kind: stat
    alarm: orange
    queries:
      - expr: sum(1 - quorate_ready{@in})
  - title: Alarms
    about: Members that need an administrator. Their status says why.
    kind: stat
    alarm: red
    queries:
      - expr: sum(quorate_alarm{@in})
  - title: Missed backups
    kind: stat
    alarm: red
    queries:
      - expr: count(quorate_resource_condition{@of, condition="BackedUp"} == 0) or @none
  - title: Disconnected edge caches
    about: They serve what they have, which may be stale.
    kind: stat
    alarm: orange
    queries:
      - expr: count(quorate_cache_connected{@caches} == 0) or @none
  - title: Resources that are ready
    about: The Ready condition of each resource.
    kind: timeline
    states: [[not ready, red], [ready, green]]
    queries:
      - expr: max by (namespace, kind, name) (quorate_resource_condition{@of, condition="Ready"})
        legend: "{{kind}} {{namespace}}/{{name}}"
  - title: Profiles, devices and users that are not ready
    queries:
      - expr: max by (namespace, name, kind, state) (quorate_resource_records{@of, state!="ready"}) or on () @none
        legend: "{{state}} {{kind}} {{namespace}}/{{name}}"
  - title: Leaders
    kind: timeline
    states: [[follower, transparent], [leader, green]]
    queries:
      - expr: max by (namespace, member) (quorate_serving{@in})
        legend: "{{namespace}}/{{member}}"
  - title: Edge caches
    kind: timeline
    states: [[disconnected, red], [connected, green]]
    queries:
      - expr: max by (namespace, member) (quorate_cache_connected{@caches})
        legend: "{{namespace}}/{{member}}"
  - title: Bytes that edge caches have yet to fetch
    unit: bytes
    queries:
      - expr: max by (namespace, member) (quorate_cache_missing_bytes{@caches})
        legend: "{{namespace}}/{{member}}"
  - title: Resource usage
    about: File descriptors of each member, and the storage quota of key-value stores. At 100 % new work is refused.
    unit: percentunit
    queries:
      - expr: process_open_fds{@in} / process_max_fds{@in}
        legend: "descriptors of {{namespace}}/{{member}}"
      - expr: quorate_kv_storage_bytes{@in} / quorate_kv_storage_bytes_max{@in}
        legend: "keys of {{namespace}}/{{member}}"
  - title: Versions and restarts
    about: Members by version, and restarts in the last hour.
    queries:
      - expr: count by (version) (quorate_build_info{@in})
        legend: "members with version {{version}}"
      - expr: sum(changes(process_start_time_seconds{@in}[1h]))
        legend: restarts
