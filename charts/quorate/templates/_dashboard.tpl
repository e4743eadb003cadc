{{/* A dashboard of Grafana, as JSON: (dict "name" "quorate-kv" "is" CONTENT), with the content of a file in files/dashboards.
In its queries, `@in`, `@caches` and `@of` select the members, edge caches and resources that were chosen above the panels.
`@group` stands for what makes the label `group` of a member's name in `label_replace`. A counter's `alarm` is the colour that it
takes above 0, or `zero` if 0 is bad. A timeline's `states` are the text and the colour of each value. */}}
{{- define "quorate.dashboard" -}}
{{- $source := dict "type" "prometheus" "uid" "${datasource}" -}}
{{- $at := dict "x" 0 "y" 0 "height" 0 -}}
{{- $panels := list -}}
{{- range $index, $panel := .is.panels -}}
{{- $kind := default "timeseries" $panel.kind -}}
{{- $width := ternary 6 (ternary 12 24 (empty $panel.wide)) (eq $kind "stat") -}}
{{- $height := ternary 4 8 (eq $kind "stat") -}}
{{- if or (gt (add $at.x $width | int) 24) (and (ne $height ($at.height | int)) (ne ($at.x | int) 0)) -}}
{{- $_ := set $at "y" (add $at.y $at.height) -}}
{{- $_ := set $at "x" 0 -}}
{{- end -}}
{{- $targets := list -}}
{{- range $number, $query := $panel.queries -}}
{{- $expr := $query.expr | replace "@in" `namespace=~"$namespace", member=~"$group-[0-9]+"` -}}
{{- $expr = $expr | replace "@caches" `namespace=~"$namespace", member=~"$group-cache-.+"` -}}
{{- $expr = $expr | replace "@of" `namespace=~"$namespace", name=~"$group"` -}}
{{- $expr = $expr | replace "@group" `"group", "$1", "member", "(.+)-[0-9]+"` -}}
{{- $expr = $expr | replace "@none" `0 * max(quorate_operator_leader == 1)` -}}
{{- $letter := index (list "A" "B" "C" "D") $number -}}
{{- $targets = append $targets (dict "refId" $letter "expr" $expr "instant" (eq $kind "stat") "legendFormat" (default "" $query.legend)) -}}
{{- end -}}
{{- $defaults := dict "unit" (default "short" $panel.unit) -}}
{{- if eq $kind "stat" -}}
{{- $colors := ternary (list "red" "green") (list "green" $panel.alarm) (eq (default "" $panel.alarm) "zero") -}}
{{- $colors = ternary (list "text" "text") $colors (empty $panel.alarm) -}}
{{- $steps := list (dict "color" (first $colors) "value" nil) (dict "color" (last $colors) "value" 1) -}}
{{- $_ := merge $defaults (dict "color" (dict "mode" "thresholds") "thresholds" (dict "mode" "absolute" "steps" $steps)) -}}
{{- /* Grafana gives a missing value the colour of the lowest threshold, which is green. */ -}}
{{- $unknown := dict "match" "null+nan" "result" (dict "index" 0 "text" "unknown" "color" "purple") -}}
{{- $_ := set $defaults "mappings" (list (dict "type" "special" "options" $unknown)) -}}
{{- else if eq $kind "timeline" -}}
{{- $states := dict -}}
{{- range $value, $state := $panel.states -}}
{{- $_ := set $states (toString $value) (dict "index" $value "text" (first $state) "color" (last $state)) -}}
{{- end -}}
{{- $mappings := list (dict "type" "value" "options" $states) -}}
{{- $_ := merge $defaults (dict "color" (dict "mode" "fixed" "fixedColor" "gray") "mappings" $mappings) -}}
{{- end -}}
{{- $panels = append $panels (dict
    "id" (add $index 1) "title" $panel.title "description" (required (printf "the panel %q needs `about`" $panel.title) $panel.about)
    "type" (eq $kind "timeline" | ternary "state-timeline" $kind) "datasource" $source
    "gridPos" (dict "x" $at.x "y" $at.y "w" $width "h" $height)
    "fieldConfig" (dict "defaults" $defaults "overrides" list) "targets" $targets) -}}
{{- $_ := set $at "x" (add $at.x $width) -}}
{{- $_ := set $at "height" $height -}}
{{- end -}}
{{- $variable := dict "type" "query" "datasource" $source "refresh" 2 "includeAll" true "multi" true "current" (dict "text" "All" "value" "$__all") -}}
{{- /* A group without a pod has no member that could name it. */ -}}
{{- $members := `label_replace(quorate_ready{namespace=~"$namespace"}, "group", "$1", "member", "(.+)-[0-9]+")` -}}
{{- $resources := `label_replace(quorate_resource_condition{namespace=~"$namespace"}, "group", "$1", "name", "(.+)")` -}}
{{- $groups := printf "query_result(count by (group) (%s or %s))" $members $resources -}}
{{- $variables := list
    (dict "name" "datasource" "type" "datasource" "query" "prometheus")
    (merge (dict "name" "namespace" "query" `label_values({__name__=~"quorate_ready|quorate_resource_condition"}, namespace)` "allValue" ".+") $variable)
    (merge (dict "name" "group" "query" $groups "regex" `/group="([^"]+)"/` "allValue" ".+") $variable) -}}
{{- $links := list (dict "type" "dashboards" "tags" (list "quorate") "includeVars" true "keepTime" true) -}}
{{- dict "links" $links "uid" .name "title" .is.title "description" .is.about "tags" (list "quorate") "schemaVersion" 39 "editable" true
    "refresh" "30s" "time" (dict "from" "now-1h" "to" "now") "templating" (dict "list" $variables) "panels" $panels | toPrettyJson -}}
{{- end -}}
