apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.operator.replicas }}
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
  strategy:
    rollingUpdate:
      maxUnavailable: 1
  template:
    metadata:
      labels:
        {{- include "quorate.labels" . | nindent 8 }}
        {{- with .Values.operator.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.operator.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "quorate.serviceAccountName" . }}
      automountServiceAccountToken: true
      securityContext:
        {{- include "quorate.podSecurity" . | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: operator
          image: {{ include "quorate.image" (dict "root" . "image" .Values.operator.image) }}
          imagePullPolicy: {{ .Values.operator.image.pullPolicy }}
          args: [run]
          env:
            # Limits the allocator's arenas; more of them only retain free memory.
            - name: MALLOC_ARENA_MAX
              value: "2"
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: LEASE_NAME
              value: {{ include "quorate.fullname" . }}
            - name: AGENT_IMAGE
              value: {{ include "quorate.image" (dict "root" . "image" .Values.agent.image) }}
            {{- with .Values.operator.maxConcurrentUpgrades }}
            - name: MAX_CONCURRENT_UPGRADES
              value: {{ . | quote }}
            {{- end }}
            {{- if .Values.rbac.watchSecrets }}
            - name: WATCH_SECRETS
              value: "true"
            {{- end }}
            - name: CLUSTER_DOMAIN
              value: {{ .Values.clusterDomain }}
            - name: DEPENDS_ON_NAMESPACES
              value: {{ append (default (list) .Values.watchNamespaces) .Release.Namespace | join "," | quote }}
            {{- with .Values.watchNamespaces }}
            - name: WATCH_NAMESPACES
              value: {{ join "," . }}
            {{- end }}
            {{- with .Values.podMonitor.labels }}
            {{- $labels := list }}
            {{- range $name, $value := . }}
            {{- $labels = append $labels (printf "%s=%s" $name $value) }}
            {{- end }}
            - name: POD_MONITOR_LABELS
              value: {{ join "," $labels | quote }}
            {{- end }}
            {{- with .Values.podMonitor.memberIntervalSeconds }}
            - name: POD_MONITOR_INTERVAL_SECONDS
              value: {{ . | quote }}
            {{- end }}
            - name: LISTEN
              value: {{ .Values.operator.listen | quote }}
            - name: LOG_LEVEL
              value: {{ .Values.operator.logLevel | quote }}
            - name: LOG_FORMAT
              value: {{ .Values.operator.logFormat }}
          ports:
            - name: metrics
              containerPort: {{ .Values.operator.listen | splitList ":" | last | int }}
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 3
            timeoutSeconds: 3
          resources:
            {{- toYaml .Values.operator.resources | nindent 12 }}
          securityContext:
            {{- include "quorate.containerSecurity" . | nindent 12 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "quorate.selector" . | nindent 14 }}
      {{- with .Values.operator.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
