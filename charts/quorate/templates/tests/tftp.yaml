{{- if include "quorate.withTests" . }}
{{- $name := printf "%s-tftp-test" (include "quorate.fullname" .) }}
{{- $namespace := first (append .Values.watchNamespaces .Release.Namespace) }}
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  replicas: 3
  storage:
    type: Ephemeral
    size: 256Mi
    whenDeleted: Delete
  scheduling:
    spread: Preferred
  uploads:
    - {prefix: greeting, overwrite: true}
---
apiVersion: v1
kind: Pod
metadata:
  # Not the name of the Service: a pod knows its own name as its own address.
  name: {{ $name }}-client
  namespace: {{ $namespace }}
  labels:
    app.kubernetes.io/name: quorate-test
    app.kubernetes.io/instance: {{ .Release.Name }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "3"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  activeDeadlineSeconds: {{ .Values.tests.timeoutSeconds }}
  securityContext:
    {{- include "quorate.podSecurity" . | nindent 4 }}
  containers:
    - name: client
      image: {{ include "quorate.image" (dict "root" . "image" .Values.tests.image) }}
      command: [sh, -ec]
      args:
        - |
          echo hello >/tmp/sent
          # Only the leader accepts the file, so retry until one is elected.
          until busybox tftp -p -l /tmp/sent -r greeting {{ $name }} 69; do
            busybox sleep 1
          done
          busybox tftp -g -r greeting -l /tmp/greeting {{ $name }} 69
          busybox grep -x hello /tmp/greeting
      volumeMounts:
        - name: tmp
          mountPath: /tmp
      securityContext:
        {{- include "quorate.containerSecurity" . | nindent 8 }}
  volumes:
    - name: tmp
      emptyDir:
        sizeLimit: 1Mi
{{- end }}
