{{- if .Values.rbac.create }}
{{- $root := . }}
{{- if .Values.watchNamespaces }}
{{- range .Values.watchNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "quorate.clusterName" $root }}
  namespace: {{ . }}
  labels:
    {{- include "quorate.labels" $root | nindent 4 }}
rules:
  {{- include "quorate.operatorRules" $root | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "quorate.clusterName" $root }}
  namespace: {{ . }}
  labels:
    {{- include "quorate.labels" $root | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "quorate.clusterName" $root }}
subjects:
  - kind: ServiceAccount
    name: {{ include "quorate.serviceAccountName" $root }}
    namespace: {{ $root.Release.Namespace }}
{{- end }}
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "quorate.clusterName" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
rules:
  {{- include "quorate.operatorRules" . | nindent 2 }}
  # The zones of members, and whether a member could move to another node.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "quorate.clusterName" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "quorate.clusterName" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "quorate.serviceAccountName" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
---
# The Lease for leader election. `create` cannot be restricted by name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "quorate.fullname" . }}-lease
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ include "quorate.fullname" . }}]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "quorate.fullname" . }}-lease
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "quorate.fullname" . }}-lease
subjects:
  - kind: ServiceAccount
    name: {{ include "quorate.serviceAccountName" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- if .Values.rbac.aggregate }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "quorate.clusterName" . }}-view
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [quorate.dev]
    resources: [{{ include "quorate.resources" (dict "root" . "of" "") }}]
    verbs: [get, list, watch]
  - apiGroups: [quorate.dev]
    resources: [{{ include "quorate.resources" (dict "root" . "of" "/status") }}]
    verbs: [get, list, watch]
  - apiGroups: [quorate.dev]
    resources: [{{ include "quorate.resources" (dict "root" . "of" "/scale") }}]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "quorate.clusterName" . }}-edit
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [quorate.dev]
    resources: [{{ include "quorate.resources" (dict "root" . "of" "") }}]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [quorate.dev]
    resources: [{{ include "quorate.resources" (dict "root" . "of" "/scale") }}]
    verbs: [update, patch]
{{- end }}
