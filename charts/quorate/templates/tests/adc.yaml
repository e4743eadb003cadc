{{- if include "quorate.withTests" . }}
{{- $name := printf "%s-adc-test" (include "quorate.fullname" .) }}
{{- $namespace := first (append .Values.watchNamespaces .Release.Namespace) }}
apiVersion: quorate.dev/v1alpha1
kind: AdcHub
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "4"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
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
    helm.sh/hook-weight: "5"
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
          # A whole session: negotiate features, log in, and send a chat line that is echoed. Logins fail until the hub is up.
          cd /work
          # A connection that ends while something is sent is a failed visit, and not the end of this shell.
          trap '' PIPE
          visit() {
            busybox rm -f in out
            busybox mkfifo in
            busybox nc -w 20 {{ $name }} 1511 <in >out &
            exec 3>in
            printf 'HSUP ADBASE ADTIGR\n' >&3
            await '^ISID ' || return 1
            sid=$(busybox sed -n 's/^ISID \(....\).*/\1/p' out)
            printf 'BINF %s ID%s PD%s NIhelm-test SS0 SF0 HN1 HR0 HO0 SL1\n' "$sid" HOBJ25Z3YNH6PH3EC3G5MRWKNTN5DFCT4OHIVSI \
              3CYKDCBHTVEPJSZPVWYRPXX6CZTIJAIYUCGDRXY >&3
            await "^BINF $sid" || return 1
            printf 'BMSG %s hello\n' "$sid" >&3
            await "^BMSG $sid hello" || return 1
            exec 3>&-
          }
          await() {
            i=0
            until busybox grep -q "$1" out; do
              i=$((i + 1))
              [ $i -lt 100 ] || return 1
              busybox sleep 0.1
            done
          }
          until visit; do exec 3>&-; busybox sleep 1; done
      volumeMounts:
        - name: work
          mountPath: /work
      securityContext:
        {{- include "quorate.containerSecurity" . | nindent 8 }}
  volumes:
    - name: work
      emptyDir: {}
{{- end }}
