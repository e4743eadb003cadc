# Prometheus alert rules. On machines, scrape each group's admin ports in a job whose name starts with `quorate`.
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
          max by (job, service, reason) (quorate_group_findings{reason!~"FilesDiffer|ChangeOnTrial|OlderCache|OpenStore|NoBackup"}
          and on (job, instance) quorate_group_health{health="degraded"} == 1) > 0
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
  - name: quorate-members
    rules:
      # A recovery raises the Raft term by 1000, which are no elections.
      - alert: QuorateLeaderFlapping
        expr: >-
          max by (namespace, group) (label_replace(
          (max_over_time(quorate_term{namespace!=""}[15m]) - min_over_time(quorate_term[15m])) % 1000,
          "group", "$1", "member", "(.+)-[0-9]+")) > 5
          or max by (job, service) ((max_over_time(quorate_term{namespace=""}[15m]) - min_over_time(quorate_term[15m])) % 1000) > 5
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if $labels.namespace }}{{ $labels.namespace }}/{{ $labels.group }}{{ else }}the {{ $labels.service }} group of
            {{ $labels.job }}{{ end }} had {{ $value }} elections in 15 minutes
          description: Members miss heartbeats. Look for throttled CPUs, slow disks and lossy links. The `timing` Edge tolerates more delay.
      - alert: QuorateDiskFillsUp
        expr: quorate_disk_free_bytes / quorate_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.member }} has only {{ $value | humanizePercentage }} left"
          description: A member with a full disk cannot accept writes. Give it more space, or delete files and keys.
      - alert: QuorateCertificateEnds
        expr: >-
          (quorate_certificate_not_after_timestamp_seconds - time())
          / (quorate_certificate_not_after_timestamp_seconds - quorate_certificate_not_before_timestamp_seconds) < 0.15
          and quorate_certificate_not_after_timestamp_seconds - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a certificate of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.member }} expires soon and has not been renewed"
          description: "It is presented to {{ $labels.shown_to }}, which reject it once it expires. {{ $value | humanizePercentage }} of its validity period is left."
      - alert: QuorateContinuousBackupFails
        expr: >-
          max by (job, namespace, group, service, reason) (label_replace(
          quorate_group_findings{reason=~"BackupLagging|BackupGap"}, "group", "$1", "member", "(.+)-[0-9]+")) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if $labels.namespace }}{{ $labels.namespace }}/{{ $labels.group }}{{ else }}the {{ $labels.service }} group of
            {{ $labels.job }}{{ end }} reports {{ $labels.reason }}
          description: The archive lags, or has a gap. The group's status has the cause and the recoverable period.
      - alert: QuorateCacheDisconnected
        expr: quorate_cache_connected == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the edge cache {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.member }} has not reached its group for 15 minutes"
          description: It serves what it has, under the rules that it has. Both may be stale. Check its link to the group.
      - alert: QuorateCacheTooSmall
        expr: quorate_cache_without_room > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the edge cache {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.member }} has no room for all that it should hold"
          description: Raise its budget, or narrow its prefixes.
  # The Debian package has the groups above this line, and the chart has all but `quorate-machines`.
  # A member's name gives its group: boot-0 belongs to boot.
  # The condition Hibernated is present, true or not yet, only while a group should have no pods. It silences alerts.
  # No critical alert fires for a group that has yet to serve, or is being deleted. QuorateNotReady reports one that never starts.
  - name: quorate-groups
    rules:
      - alert: QuorateNoLeader
        expr: >-
          max by (namespace, group) (label_replace(quorate_serving, "group", "$1", "member", "(.+)-[0-9]+")) == 0
          unless on (namespace, group) label_replace(quorate_resource_condition{condition="Hibernated"}, "group", "$1", "name", "(.+)")
          unless on (namespace, group) label_replace(quorate_resource_lifecycle, "group", "$1", "name", "(.+)")
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.group }} has no leader: client requests fail"
          description: No member is a leader with a quorum. Check which members are ready and can reach each other.
      - alert: QuorateTwoLeaders
        # A pod may be scraped twice, and one Prometheus may hold several clusters with equal names.
        expr: >-
          sum by (cluster, namespace, group) (max by (cluster, namespace, group, member) (
          label_replace(quorate_serving, "group", "$1", "member", "(.+)-[0-9]+"))) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "two members of {{ $labels.namespace }}/{{ $labels.group }} claim to be the serving leader"
          description: Leader leases should rule this out for longer than one scrape. Check the machines' clocks for stalls, and report a bug.
      - alert: QuorateQuorumAtRisk
        expr: >-
          sum by (namespace, group) (label_replace(quorate_ready, "group", "$1", "member", "(.+)-[0-9]+"))
          <= floor(max by (namespace, group) (label_replace(quorate_voters, "group", "$1", "member", "(.+)-[0-9]+")) / 2) + 1
          and max by (namespace, group) (label_replace(quorate_voters, "group", "$1", "member", "(.+)-[0-9]+")) > 2
          unless on (namespace, group) label_replace(quorate_resource_condition{condition="Hibernated"}, "group", "$1", "name", "(.+)")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.group }} loses its quorum if one more member fails"
          description: Only {{ $value }} members are ready. Bring the others back before any other change to this group.
      - alert: QuorateMemberMissing
        expr: >-
          count by (namespace, group) (label_replace(quorate_ready, "group", "$1", "member", "(.+)-[0-9]+"))
          < max by (namespace, group) (label_replace(quorate_members, "group", "$1", "member", "(.+)-[0-9]+"))
          unless on (namespace, group) label_replace(quorate_resource_condition{condition="Hibernated"}, "group", "$1", "name", "(.+)")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "only {{ $value }} members of {{ $labels.namespace }}/{{ $labels.group }} report metrics"
          description: A pod is gone or cannot be scraped.
      - alert: QuorateMemberNotReady
        expr: quorate_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.member }} has not caught up for 10 minutes"
          description: Check the member's /v1/status and its log for what it is waiting for.
      - alert: QuorateMemberLagging
        expr: quorate_member_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.peer }} is {{ $value }} log entries behind the leader"
          description: The member's disk or network link cannot keep up with the group's write rate.
      # An edge cache is made for a link that fails, and has QuorateCacheDisconnected for that.
      - alert: QuorateAlarm
        expr: >-
          label_replace(quorate_alarm, "name", "$1", "member", "(.+)-[0-9]+") == 1
          unless on (namespace, member) quorate_cache_connected == 0
          unless on (namespace, name) quorate_resource_lifecycle
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.member }} has raised an alarm"
          description: It needs an administrator. The condition Healthy of its resource has the cause, and what to do.
      - alert: QuorateMemberRestarting
        expr: changes(process_start_time_seconds{member!=""}[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.member }} restarted {{ $value }} times in 30 minutes"
          description: The previous container's log shows the cause (`kubectl logs --previous`).
      - alert: QuorateDescriptorsRunOut
        expr: process_open_fds{member!=""} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.member }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: Without free descriptors the member accepts no connections. Raise the limit, or find the clients that open so many.
      - alert: QuorateMixedVersions
        expr: >-
          count by (namespace, group) (count by (namespace, group, version)
          (label_replace(quorate_build_info, "group", "$1", "member", "(.+)-[0-9]+"))) > 1
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "members of {{ $labels.namespace }}/{{ $labels.group }} run {{ $value }} versions"
          description: An upgrade is stuck, or is waiting for an administrator (`upgrade.type` OnDelete, or a pause). See the resource's conditions.
  - name: quorate-tftp
    rules:
      - alert: QuorateTransfersFail
        expr: >-
          sum by (namespace, group) (label_replace(rate(quorate_tftp_transfers_total{end=~"gave_up|idle"}[10m]), "group", "$1", "member", "(.+)-[0-9]+"))
          / sum by (namespace, group) (label_replace(rate(quorate_tftp_transfers_total[10m]), "group", "$1", "member", "(.+)-[0-9]+")) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the transfers of {{ $labels.namespace }}/{{ $labels.group }} time out"
          description: Clients stop responding during a transfer. Look for packet loss on their network, and for firewalls that expire UDP flows.
      - alert: QuorateTransfersOpenSlowly
        expr: >-
          histogram_quantile(0.99, sum by (namespace, group, le)
          (label_replace(rate(quorate_tftp_open_seconds_bucket[10m]), "group", "$1", "member", "(.+)-[0-9]+"))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the p99 time to the first packet of {{ $labels.namespace }}/{{ $labels.group }} is {{ $value | humanizeDuration }}"
          description: Each transfer is committed to a quorum before its first packet. Check the members' disks and the links between them.
  - name: quorate-kv
    rules:
      - alert: QuorateKvStorageFillsUp
        expr: >-
          max by (namespace, group) (label_replace(quorate_kv_key_memory_bytes / quorate_kv_key_memory_bytes_max > 0.9
          or quorate_kv_storage_bytes / quorate_kv_storage_bytes_max, "group", "$1", "member", "(.+)-[0-9]+")) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.group }} uses {{ $value | humanizePercentage }} of its storage quota or of its memory for keys"
          description: Writes are refused (507) when the quota is reached. Delete keys, or raise `storageBytesMax` and the memory limit.
      - alert: QuorateKvWritesWait
        expr: min_over_time(quorate_kv_outbox_pending[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.member }} has {{ $value }} queued offline writes that are not replicated"
          description: The member cannot reach a quorum. Until it does, these writes exist only on its own disk.
      - alert: QuorateKvAccessAlarm
        expr: quorate_kv_access_alarm == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.member }} cannot use its new tokens or certificate"
          description: The member keeps using the old ones. Its log names the file and what is wrong with it.
      - alert: QuorateKvRequestsTimeOut
        expr: >-
          sum by (namespace, group) (label_replace(rate(quorate_kv_requests_total{outcome=~"timeout|unknown"}[10m]), "group", "$1", "member", "(.+)-[0-9]+"))
          / sum by (namespace, group) (label_replace(rate(quorate_kv_requests_total[10m]), "group", "$1", "member", "(.+)-[0-9]+")) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.namespace }}/{{ $labels.group }} time out"
          description: No quorum responded within the clients' timeouts. Look for elections, slow disks and slow links.
  - name: quorate-adc
    rules:
      - alert: QuorateAdcHubFull
        expr: >-
          sum by (namespace, group) (label_replace(increase(quorate_adc_refused_logins_total{reason="full"}[10m]), "group", "$1", "member", "(.+)-[0-9]+")) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the hub {{ $labels.namespace }}/{{ $labels.group }} is full and refuses users"
          description: The hub has reached its user limit. Raise `admission.usersMax` in its resource.
      - alert: QuorateAdcClientsTurnedAway
        expr: >-
          sum by (namespace, group) (label_replace(increase(quorate_adc_turned_away_connections_total[10m]), "group", "$1", "member", "(.+)-[0-9]+")) > 50
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.group }} rejected {{ $value | humanize }} connections in 10 minutes"
          description: The per-address or the total connection limit is reached. Raise it if users share a NAT; otherwise a client may be probing the hub.
      - alert: QuorateAdcUsersTooSlow
        expr: >-
          sum by (namespace, group) (label_replace(increase(quorate_adc_slow_readers_total[10m]), "group", "$1", "member", "(.+)-[0-9]+"))
          > 0.1 * max by (namespace, group) (label_replace(quorate_adc_users, "group", "$1", "member", "(.+)-[0-9]+"))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.group }} drops users that read too slowly: {{ $value | humanize }} in 10 minutes"
          description: The hub sends more than their links can carry. Check the members' network, and look for a user who floods the chat.
  # Based on the operator's metrics, because a group whose members are all down exports none itself.
  - name: quorate-resources
    rules:
      - alert: QuorateUnavailable
        expr: >-
          (max by (namespace, kind, name) (quorate_resource_condition{condition="Available"}) == 0
          unless on (namespace, kind, name) quorate_resource_condition{condition="Hibernated"}
          or max by (namespace, kind, name) (quorate_resource_health{health="down"}))
          unless on (namespace, kind, name) quorate_resource_lifecycle
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is unavailable"
          description: The group has no serving leader, or cannot store changes. `kubectl describe` of the resource and `kubectl quorate doctor` say why.
      # The groups that the operator knew when it last reported, and whose members have stopped reporting too.
      - alert: QuorateGroupVanished
        expr: >-
          max by (namespace, kind, name) (max_over_time(timestamp(quorate_resource_health)[1d:30s]))
          >= scalar(max(max_over_time(timestamp(quorate_operator_leader == 1)[1d:30s]))) - 120
          and on (namespace, name) label_replace(last_over_time(quorate_ready[1d]), "name", "$1", "member", "(.+)-[0-9]+")
          unless on (namespace, name) label_replace(quorate_ready, "name", "$1", "member", "(.+)-[0-9]+")
          unless on () quorate_operator_leader == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "neither a member of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} nor the operator reports"
          description: The group is probably down, as after the loss of its nodes. Check the nodes, and then the operator's pods.
      - alert: QuorateRecordsNotReady
        expr: >-
          max by (namespace, kind, name) (sum without (state) (quorate_resource_records{state!="ready"}
          unless on (namespace, name) quorate_resource_condition{condition="Hibernated"} or quorate_resource_records{state="deleting"}))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} {{ $labels.kind }} resources of {{ $labels.namespace }}/{{ $labels.name }} are not in force"
          description: The group does not have what they say, or has not carried out their deletion. Their condition Ready says why.
      - alert: QuorateDegraded
        expr: max by (namespace, kind, name) (quorate_resource_health{health="degraded"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is degraded"
          description: Clients are served, but the group needs help. The resource's condition Healthy says what to do.
      - alert: QuorateNotReady
        expr: >-
          max by (namespace, kind, name) (quorate_resource_condition{condition="Ready"}) == 0
          unless on (namespace, kind, name) quorate_resource_condition{condition="Hibernated"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} has not been ready for 10 minutes"
          description: The resource's conditions say what it waits for.
      - alert: QuorateUpgradeFailed
        expr: max by (namespace, kind, name) (quorate_resource_degraded{reason="UpgradeFailed"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the new version of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} does not start"
          description: One pod has the new version; the others keep serving with the old one. The condition Degraded says why it does not start.
      - alert: QuorateBackupMissed
        expr: max by (namespace, kind, name) (quorate_resource_condition{condition="BackedUp"}) == 0
        labels: {severity: warning}
        annotations:
          summary: "a backup of {{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} was missed"
          description: The condition BackedUp of the resource says why, and `kubectl get quoratebackups` lists all of them.
  - name: quorate-operator
    rules:
      - alert: QuorateOperatorDown
        expr: max by (namespace) (quorate_operator_leader) == 0 or absent(quorate_operator_leader) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: no Quorate operator is active
          description: Groups keep serving and still fail over, but spec changes are not applied and lost members are not replaced.
      - alert: QuorateReconcilesFail
        expr: >-
          sum by (namespace, kind) (rate(quorate_operator_reconciles_total{result="error"}[10m]))
          / sum by (namespace, kind) (rate(quorate_operator_reconciles_total[10m])) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the reconciles of kind {{ $labels.kind }} fail"
          description: The operator's log and the resources' events say why.
      # Each resource is reconciled every 10 s. A kind that cannot be listed has no resources to count.
      - alert: QuorateControllerStalled
        expr: >-
          max by (namespace, kind) (quorate_operator_resources and on (instance) quorate_operator_leader == 1) > 0
          unless sum by (namespace, kind) (increase(quorate_operator_reconciles_total[5m])) > 0
          or sum by (namespace, kind) (increase(quorate_operator_watch_errors_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the operator no longer follows resources of kind {{ $labels.kind }}"
          description: Their changes, backups and revocations wait, and their status is stale. The operator's log says why.
