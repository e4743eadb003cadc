{{/* The prefix of object names. */}}
{{- define "quorate.fullname" -}}
{{- if contains .Chart.Name .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name .Chart.Name | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{/* The name of cluster-scoped objects. It includes the namespace, so that releases of one name do not collide. */}}
{{- define "quorate.clusterName" -}}
{{- if eq .Release.Namespace (include "quorate.fullname" .) -}}
{{- include "quorate.fullname" . -}}
{{- else -}}
{{- printf "%s-%s" .Release.Namespace (include "quorate.fullname" .) -}}
{{- end -}}
{{- end -}}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/component: operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "quorate.serviceAccountName" -}}
{{- if .Values.serviceAccount.name -}}
{{- .Values.serviceAccount.name -}}
{{- else if .Values.serviceAccount.create -}}
{{- include "quorate.fullname" . -}}
{{- else -}}
default
{{- end -}}
{{- end -}}

{{/* An image: (dict "root" $ "image" .Values.agent.image). The chart of a release pins its default images to the digests
that packaging/release has recorded in an annotation. */}}
{{- define "quorate.image" -}}
{{- $registry := .image.registry | default .root.Values.image.registry | required "set image.registry to the registry that has Quorate's images, or run packaging/install" -}}
{{- $name := printf "%s/%s" $registry .image.repository -}}
{{- $released := get (index .root.Chart.Annotations "quorate.dev/image-digests" | fromYaml) .image.repository -}}
{{- if .image.digest -}}
{{- printf "%s@%s" $name .image.digest -}}
{{- else if and $released (not .image.tag) -}}
{{- printf "%s:%s@%s" $name .root.Chart.AppVersion $released -}}
{{- else -}}
{{- printf "%s:%s" $name (.image.tag | default .root.Chart.AppVersion) -}}
{{- end -}}
{{- end -}}

{{/* Container settings for the `restricted` pod security standard, plus a read-only root file system. */}}
{{- define "quorate.containerSecurity" -}}
allowPrivilegeEscalation: false
capabilities:
  drop: [ALL]
readOnlyRootFilesystem: true
{{- end -}}

{{- define "quorate.podSecurity" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
seccompProfile:
  type: RuntimeDefault
{{- end -}}

{{/* Whether to include the groups of `helm test`: when rendering against a real cluster (only then do the capabilities
list individual kinds), or when `tests.enabled` is set. */}}
{{- define "quorate.withTests" -}}
{{- if or .Values.tests.enabled (.Capabilities.APIVersions.Has "v1/Pod") -}}
yes
{{- end -}}
{{- end -}}

{{/* All kinds of custom resources, or a subresource of all: (dict "root" $ "of" "/status"). They are those of files/crds. */}}
{{- define "quorate.resources" -}}
{{- $names := list -}}
{{- range $path, $_ := .root.Files.Glob "files/crds/*.yaml" -}}
{{- $names = append $names (printf "%s%s" (base $path | trimSuffix ".yaml") $.of) -}}
{{- end -}}
{{- join ", " $names -}}
{{- end -}}

{{/* The operator's permissions in the watched namespaces. */}}
{{- define "quorate.operatorRules" -}}
- apiGroups: [quorate.dev]
  resources: [{{ include "quorate.resources" (dict "root" . "of" "") }}]
  verbs: [get, list, watch]
- apiGroups: [quorate.dev]
  resources: [{{ include "quorate.resources" (dict "root" . "of" "/status") }}]
  verbs: [get, patch, update]
# The finalizer that keeps a deleted record visible until its group has dropped it.
- apiGroups: [quorate.dev]
  resources: [bootdevices, bootprofiles, kvusers]
  verbs: [patch]
# The first user of a store that names no credentials.
- apiGroups: [quorate.dev]
  resources: [kvusers]
  verbs: [create]
# Scheduled backups, and the Jobs of backups and restores.
- apiGroups: [quorate.dev]
  resources: [quoratebackups]
  verbs: [create, delete]
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, list, watch, create, delete]
# Owner references that block the owner's deletion.
- apiGroups: [quorate.dev]
  resources: [{{ include "quorate.resources" (dict "root" . "of" "/finalizers") }}]
  verbs: [update]
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get, list, watch, create, patch]
# Objects of edge caches are deleted when the caches are removed from a resource.
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
# A StatefulSet is deleted, and its pods kept, when volumes change.
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [rbac.authorization.k8s.io]
  resources: [roles, rolebindings]
  verbs: [get, list, watch, create, patch]
- apiGroups: [monitoring.coreos.com]
  resources: [podmonitors]
  verbs: [get, list, watch, create, patch]
# Members update their group's slice, and RBAC lets the operator grant only rights that it has. A bogus epoch needs `delete`.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, patch, delete]
# The progress of a restore's Job.
- apiGroups: [""]
  resources: [pods/log]
  verbs: [get]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, create, patch, delete]
# No alert fires for a group whose namespace is being deleted.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
# Tokens and certificates of groups. By default no `list`, so that the operator cannot discover other Secrets.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch{{ if .Values.rbac.watchSecrets }}, list, watch{{ end }}]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
# Only events say why the API server refuses pods, and why a backup pod cannot mount its volumes.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
{{- end -}}
