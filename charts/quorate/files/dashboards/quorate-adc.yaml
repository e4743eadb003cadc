# The chat hub as users experience it: logins, disconnects and floods.
title: "Quorate: chat hub"
about: Logins, connections and message rates
panels:
  - title: Users
    queries:
      - expr: max by (namespace, group) (label_replace(quorate_adc_users{@in}, @group))
        legend: "{{namespace}}/{{group}}"
  - title: Users per member
    about: These users reconnect if the member fails.
    queries:
      - expr: quorate_adc_member_users{@in}
        legend: "{{member}}"
  - title: Lines delivered per second
    unit: ops
    queries:
      - expr: sum by (namespace, group) (label_replace(rate(quorate_adc_delivered_lines_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}"
  - title: Refused logins per second
    unit: ops
    queries:
      - expr: sum by (reason) (rate(quorate_adc_refused_logins_total{@in}[$__rate_interval]))
        legend: "{{reason}}"
  - title: Connections
    queries:
      - expr: quorate_adc_connections{@in}
        legend: "{{member}}"
  - title: Dropped clients per second
    unit: ops
    queries:
      - expr: sum(rate(quorate_adc_turned_away_connections_total{@in}[$__rate_interval]))
        legend: rejected at a limit
      - expr: sum(rate(quorate_adc_slow_readers_total{@in}[$__rate_interval]))
        legend: read too slowly
