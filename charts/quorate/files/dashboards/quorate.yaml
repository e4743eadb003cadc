# All groups at a glance: outages, and what needs attention soon.
title: Quorate
about: All groups at a glance
panels:
  - title: Groups without a leader
    kind: stat
    queries:
      - expr: count(max by (namespace, group) (label_replace(quorate_serving{@in}, @group)) == 0) or vector(0)
  - title: Members that are not ready
    about: Not joined, not caught up, or stopping.
    kind: stat
    queries:
      - expr: count(quorate_ready{@in} == 0) or vector(0)
  - title: Alarms
    about: A full disk or a damaged log. The member's status says which.
    kind: stat
    queries:
      - expr: sum(quorate_alarm{@in}) or vector(0)
  - title: Missed backups
    kind: stat
    queries:
      - expr: count(quorate_resource_condition{namespace=~"$namespace", condition="BackedUp"} == 0) or vector(0)
  - title: Resources that are ready
    about: The Ready condition of each resource. 0 means not ready.
    kind: timeline
    queries:
      - expr: max by (namespace, kind, name) (quorate_resource_condition{namespace=~"$namespace", condition="Ready"})
        legend: "{{kind}} {{namespace}}/{{name}}"
  - title: Leaders
    kind: timeline
    queries:
      - expr: quorate_serving{@in}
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
