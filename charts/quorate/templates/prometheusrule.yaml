{{- if .Values.prometheusRule.enabled }}
{{- $rules := .Files.Get "files/alerts.yaml" | fromYaml }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    {{- range $rules.groups }}
    {{- if ne .name "quorate-machines" }}
    - name: {{ .name }}
      {{- with $.Values.prometheusRule.interval }}
      interval: {{ . }}
      {{- end }}
      rules:
        {{- range $rule := .rules }}
        {{- if not (has $rule.alert $.Values.prometheusRule.disabled) }}
        {{- with $.Values.prometheusRule.runbookUrl }}
        {{- $_ := set $rule.annotations "runbook_url" (printf "%s#%s" . (lower $rule.alert)) }}
        {{- end }}
        - {{- toYaml $rule | nindent 10 }}
        {{- end }}
        {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
