# Prometheus alert rules for groups on machines. Scrape each group's admin ports in a job whose name starts with `quorate`.
# The chart has the rules for Kubernetes.
groups:
  - name: quorate-machines
    rules:
      # A member that is cut off reports `down` while the others serve, so the group is down only if all say so.
      - alert: QuorateGroupDown
        expr: min by (job, service) (quorate_group_health{health="down"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "the {{ $labels.service }} group of {{ $labels.job }} is down"
          description: No leader serves clients, or it cannot store changes. Run `quorate-agent status` for the cause.
      - alert: QuorateGroupDegraded
        expr: >-
          max by (job, service, reason) (quorate_group_findings and on (job, instance) quorate_group_health{health="degraded"} == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the {{ $labels.service }} group of {{ $labels.job }} is degraded: {{ $labels.reason }}"
          description: Clients are served, but the group needs help. `quorate-agent status` says what to do.
      - alert: QuorateMemberDown
        expr: up{job=~"quorate.*"} == 0 and on (job) max by (job) (up) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} does not respond"
          description: The member is stopped, its machine is down, or a firewall blocks its admin port.
      - alert: QuorateAllMembersDown
        expr: max by (job) (up{job=~"quorate.*"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "no member of {{ $labels.job }} responds"
          description: The whole group is stopped, or Prometheus cannot reach its admin ports.
      - alert: QuorateLeaderFlapping
        expr: max by (job, service) (max_over_time(quorate_term[15m]) - min_over_time(quorate_term[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "the {{ $labels.service }} group of {{ $labels.job }} had {{ $value }} elections in 15 minutes"
          description: Members miss heartbeats. Look for overloaded CPUs, slow disks and lossy links.
      - alert: QuorateDiskFillsUp
        expr: quorate_disk_free_bytes / quorate_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.member }} has only {{ $value | humanizePercentage }} left"
          description: A member with a full disk cannot store changes. Free some space, or delete files and keys.
      - alert: QuorateCertificateEnds
        expr: >-
          (quorate_certificate_not_after_timestamp_seconds - time())
          / (quorate_certificate_not_after_timestamp_seconds - quorate_certificate_not_before_timestamp_seconds) < 0.15
          and quorate_certificate_not_after_timestamp_seconds - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a certificate of {{ $labels.member }} expires soon"
          description: "It is presented to {{ $labels.shown_to }}, which reject it once it expires."
      - alert: QuorateCacheDisconnected
        expr: quorate_cache_disconnected_seconds > 900
        labels: {severity: warning}
        annotations:
          summary: "the edge cache {{ $labels.member }} has not reached its group for 15 minutes"
          description: It serves what it has, which may be stale. Check its link to the group.
      - alert: QuorateCacheTooSmall
        expr: quorate_cache_without_room > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the edge cache {{ $labels.member }} has no room for all that it should hold"
          description: Raise its budget, or narrow its prefixes.
