{{- if .Values.podMonitor.enabled }}
# The operator's metrics. Each group has a PodMonitor of its own, which the operator creates.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      # The namespace of a condition is that of its resource, not the operator's.
      honorLabels: true
      interval: {{ .Values.podMonitor.interval }}
{{- end }}
