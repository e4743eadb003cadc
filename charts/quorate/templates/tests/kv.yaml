{{- if include "quorate.withTests" . }}
{{- $name := printf "%s-kv-test" (include "quorate.fullname" .) }}
{{- $namespace := first (append .Values.watchNamespaces .Release.Namespace) }}
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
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
  # The client image has no TLS, and the store holds only the greeting.
  access: Open
  replicas: 3
  storage:
    type: Ephemeral
    size: 256Mi
    whenDeleted: Delete
  scheduling:
    spread: Preferred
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
          # Requests fail until a leader is elected.
          put() {
            # Keep the connection open for the response; a client that has closed it gets none.
            {
              printf 'PUT /v1/kv/greeting HTTP/1.1\r\nHost: {{ $name }}\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello'
              busybox sleep 2
            } | busybox nc -w 5 {{ $name }} 2390 | busybox grep '"valid":true'
          }
          until put; do busybox sleep 1; done
          busybox wget -q -O - http://{{ $name }}:2390/v1/kv/greeting | busybox grep '"value":"hello"'
      securityContext:
        {{- include "quorate.containerSecurity" . | nindent 8 }}
{{- end }}
