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
    about: No member leads with a quorum. The dashboard of the members shows which are ready.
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
    about: Groups whose condition BackedUp is false. Its message says why.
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
  - title: Findings
    about: Why a group or a site of edge caches is not healthy, as its verdict says. `kubectl quorate NAME status` has the details, and what to do.
    kind: timeline
    wide: true
    states: [[none, green], [found, orange]]
    queries:
      - expr: >-
          clamp_max(max by (namespace, group, reason) (label_replace(quorate_group_findings{@in}, @group)), 1)
          or on (namespace, group) 0 * max by (namespace, group) (label_replace(quorate_ready{@in}, @group))
        legend: "{{namespace}}/{{group}} {{reason}}"
  - title: Free disk space
    about: That of the fullest member of each group, and of each site of edge caches. A full disk refuses new data.
    unit: percentunit
    queries:
      - expr: min by (namespace, group) (label_replace(quorate_disk_free_bytes{@in} / quorate_disk_size_bytes{@in}, @group))
        legend: "{{namespace}}/{{group}}"
  - title: Certificates
    about: The time until each expires. The operator renews its own well before that.
    unit: s
    queries:
      - expr: min by (namespace, group, shown_to) (label_replace(quorate_certificate_not_after_timestamp_seconds{@in}, @group)) - time()
        legend: "{{namespace}}/{{group}}, for {{shown_to}}"
  - title: Backup lag
    about: The age of the oldest change that continuous backup has not archived. A disaster would lose that much.
    unit: s
    queries:
      - expr: max by (namespace, group) (label_replace(quorate_backup_lag_seconds{@in}, @group))
        legend: "{{namespace}}/{{group}}"
  - title: Age of the last full backup
    about: Of the groups that have scheduled or manual ones. Continuous backup shows in the lag.
    unit: s
    queries:
      - expr: time() - max by (namespace, group) (label_replace(quorate_last_backup_timestamp_seconds{@in}, @group))
        legend: "{{namespace}}/{{group}}"
  - title: Resources that are ready
    about: The Ready condition of each resource.
    kind: timeline
    states: [[not ready, red], [ready, green]]
    queries:
      - expr: max by (namespace, kind, name) (quorate_resource_condition{@of, condition="Ready"})
        legend: "{{kind}} {{namespace}}/{{name}}"
  - title: Profiles, devices and users that are not ready
    about: The condition Ready of each resource says what it waits for.
    queries:
      - expr: max by (namespace, name, kind, state) (quorate_resource_records{@of, state!="ready"}) or on () @none
        legend: "{{state}} {{kind}} {{namespace}}/{{name}}"
  - title: Leaders
    about: Which member serves. Each change is a failover or a planned transfer.
    kind: timeline
    states: [[follower, transparent], [leader, green]]
    queries:
      - expr: max by (namespace, member) (quorate_serving{@in})
        legend: "{{namespace}}/{{member}}"
  - title: Edge caches
    about: Whether each edge cache reaches its group.
    kind: timeline
    states: [[disconnected, red], [connected, green]]
    queries:
      - expr: max by (namespace, member) (quorate_cache_connected{@caches})
        legend: "{{namespace}}/{{member}}"
  - title: Bytes that edge caches have yet to fetch
    about: It falls to 0 once a cache has all that it should hold.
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
