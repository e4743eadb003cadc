# TFTP as booting machines experience it: throughput, latency and failures.
title: "Quorate: TFTP"
about: Whether clients get their files, and how fast
panels:
  - title: Concurrent transfers
    queries:
      - expr: max by (namespace, group) (label_replace(quorate_tftp_sessions{@in}, @group))
        legend: "{{namespace}}/{{group}}"
  - title: Throughput
    unit: Bps
    queries:
      - expr: sum by (namespace, group) (label_replace(rate(quorate_tftp_sent_bytes_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}"
  - title: Time to first packet
    unit: s
    queries:
      - expr: histogram_quantile(0.5, sum by (le) (rate(quorate_tftp_open_seconds_bucket{@in}[$__rate_interval])))
        legend: p50
      - expr: histogram_quantile(0.99, sum by (le) (rate(quorate_tftp_open_seconds_bucket{@in}[$__rate_interval])))
        legend: p99
  - title: Transfer results
    about: gave_up and idle mean that the client stopped responding during the transfer.
    unit: ops
    queries:
      - expr: sum by (end) (rate(quorate_tftp_transfers_total{@in}[$__rate_interval]))
        legend: "{{end}}"
  - title: Request results
    unit: ops
    queries:
      - expr: sum by (result) (rate(quorate_tftp_requests_total{@in}[$__rate_interval]))
        legend: "{{result}}"
  - title: Transfers resumed after a failover
    queries:
      - expr: sum by (namespace, group) (label_replace(increase(quorate_tftp_resumed_transfers_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}"
  - title: Upload results
    unit: ops
    queries:
      - expr: sum by (end) (rate(quorate_tftp_uploads_total{@in}[$__rate_interval]))
        legend: "{{end}}"
  - title: HTTP responses
    unit: ops
    queries:
      - expr: sum by (status) (rate(quorate_tftp_http_requests_total{@in}[$__rate_interval]))
        legend: "{{status}}"
  - title: Network boot requests (ProxyDHCP)
    about: Only `answered` leads to a boot. `quorate-agent devices` says why a machine got no answer.
    unit: ops
    queries:
      - expr: sum by (result) (rate(quorate_tftp_dhcp_requests_total{@in}[$__rate_interval]))
        legend: "{{result}}"
  - title: Sources
    kind: timeline
    states: [[not imported, red], [imported, green]]
    queries:
      - expr: max by (namespace, group, source) (label_replace(quorate_tftp_source_same{@in}, @group))
        legend: "{{source}} of {{namespace}}/{{group}}"
