# TFTP as booting machines experience it: throughput, latency and failures.
title: "Quorate: TFTP"
about: Whether clients get their files, and how fast
panels:
  - title: Concurrent transfers
    about: The TFTP transfers that are under way.
    queries:
      - expr: max by (namespace, group) (label_replace(quorate_tftp_sessions{@in}, @group))
        legend: "{{namespace}}/{{group}}"
  - title: Throughput
    about: Bytes sent by TFTP.
    unit: Bps
    queries:
      - expr: sum by (namespace, group) (label_replace(rate(quorate_tftp_sent_bytes_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}"
  - title: Time to first packet
    about: A transfer may be committed before its first packet, so slow disks and links show here.
    unit: s
    queries:
      - expr: histogram_quantile(0.5, sum by (namespace, group, le) (label_replace(rate(quorate_tftp_open_seconds_bucket{@in}[$__rate_interval]), @group)))
        legend: "{{namespace}}/{{group}}: p50"
      - expr: histogram_quantile(0.99, sum by (namespace, group, le) (label_replace(rate(quorate_tftp_open_seconds_bucket{@in}[$__rate_interval]), @group)))
        legend: "{{namespace}}/{{group}}: p99"
  - title: Transfer results
    about: gave_up and idle mean that the client stopped responding during the transfer.
    unit: ops
    queries:
      - expr: sum by (namespace, group, end) (label_replace(rate(quorate_tftp_transfers_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}: {{end}}"
  - title: Request results
    about: What became of TFTP requests. `quorate-agent devices` has the requests of each client.
    unit: ops
    queries:
      - expr: sum by (namespace, group, result) (label_replace(rate(quorate_tftp_requests_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}: {{result}}"
  - title: Transfers resumed after a failover
    about: Transfers that a new leader has continued.
    queries:
      - expr: sum by (namespace, group) (label_replace(increase(quorate_tftp_resumed_transfers_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}"
  - title: Upload results
    about: How TFTP uploads ended.
    unit: ops
    queries:
      - expr: sum by (namespace, group, end) (label_replace(rate(quorate_tftp_uploads_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}: {{end}}"
  - title: HTTP responses
    about: Downloads by HTTP, by their status.
    unit: ops
    queries:
      - expr: sum by (namespace, group, status) (label_replace(rate(quorate_tftp_http_requests_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}: {{status}}"
  - title: Network boot requests (ProxyDHCP)
    about: Only `answered` leads to a boot. `quorate-agent devices` says why a machine got no answer.
    unit: ops
    queries:
      - expr: sum by (namespace, group, result) (label_replace(rate(quorate_tftp_dhcp_requests_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}: {{result}}"
  - title: Sources
    about: Whether the group has what each file source holds.
    kind: timeline
    states: [[not imported, red], [imported, green]]
    queries:
      - expr: max by (namespace, group, source) (label_replace(quorate_tftp_source_same{@in}, @group))
        legend: "{{source}} of {{namespace}}/{{group}}"
