# The chat hub as users experience it: logins, disconnects and floods.
title: "Quorate: chat hub"
about: Logins, connections and message rates
panels:
  - title: Users
    about: The users who are logged in to each hub.
    queries:
      - expr: max by (namespace, group) (label_replace(quorate_adc_users{@in}, @group))
        legend: "{{namespace}}/{{group}}"
  - title: Users per member
    about: These users reconnect if the member fails.
    queries:
      - expr: quorate_adc_member_users{@in}
        legend: "{{namespace}}/{{member}}"
  - title: Lines delivered per second
    about: Messages to clients. A broadcast counts once for each user.
    unit: ops
    queries:
      - expr: sum by (namespace, group) (label_replace(rate(quorate_adc_delivered_lines_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}"
  - title: Refused logins per second
    about: By reason. With `full`, raise `admission.usersMax`.
    unit: ops
    queries:
      - expr: sum by (namespace, group, reason) (label_replace(rate(quorate_adc_refused_logins_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}: {{reason}}"
  - title: Connections
    about: Open connections of each member, including those that have not logged in.
    queries:
      - expr: quorate_adc_connections{@in}
        legend: "{{namespace}}/{{member}}"
  - title: Dropped clients per second
    about: Connections beyond a limit, and users whose links cannot carry the chat.
    unit: ops
    queries:
      - expr: sum by (namespace, group) (label_replace(rate(quorate_adc_turned_away_connections_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}: rejected at a limit"
      - expr: sum by (namespace, group) (label_replace(rate(quorate_adc_slow_readers_total{@in}[$__rate_interval]), @group))
        legend: "{{namespace}}/{{group}}: read too slowly"
