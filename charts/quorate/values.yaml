# Each image is <registry>/<repository>:<tag>, or @<digest>. Quote a numeric tag, and pass it with `--set-string` on
# the command line; otherwise Helm converts it to a number.
image:
  # Required: the registry that you have pushed the images to. A released chart names its own.
  registry: ""
  # Pull secrets for the operator's image. Members use their resource's `spec.imagePullSecrets`.
  pullSecrets: []

operator:
  image:
    repository: quorate/operator
    # Default: the chart's appVersion.
    tag: ""
    # sha256:...; overrides the tag.
    digest: ""
    pullPolicy: IfNotPresent
  # One replica is active and the others stand by (leader election with a Lease).
  replicas: 2
  # How many groups may roll at a time when a chart upgrade changes their pods. No further group starts while one has
  # failed.
  maxConcurrentUpgrades: 1
  # Listen address for metrics and probes. `[::]` covers both IP families.
  listen: "[::]:8080"
  # Log filter (`info`, `info,kube=debug`) and log format (json or text).
  logLevel: info
  logFormat: json
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 256Mi
  # Added to the pods.
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  # Keeps one replica running while nodes are drained.
  podDisruptionBudget:
    enabled: true
  # Restricts ingress to the operator's port for metrics and probes.
  networkPolicy:
    enabled: true

agent:
  # The default image for members, used by resources that set no `image`.
  image:
    repository: quorate/agent
    tag: ""
    digest: ""

serviceAccount:
  create: true
  # Default: the release's name.
  name: ""
  annotations: {}

# Namespaces to watch; empty for all. With a list, the operator needs no cluster-wide permissions. See also
# `crds.enabled` and `admissionPolicy.enabled`, whose objects are cluster-scoped.
watchNamespaces: []

# The cluster's DNS domain.
clusterDomain: cluster.local

rbac:
  create: true
  # Adds the custom resources to the built-in ClusterRoles `view` and `edit`.
  aggregate: true
  # Let the operator list and watch Secrets, so that a changed token or hub user takes effect at once. Without this
  # right it reads them every 10 seconds.
  watchSecrets: false

crds:
  # Install and upgrade the CRDs, with a Job that runs before the release. A rollback or uninstalling keeps the CRDs and the
  # custom resources; `kubectl delete -f crds/` removes both.
  enabled: true

# Fences the leader's EndpointSlice: the API server rejects a late write from a deposed leader, and a member that
# publishes any address but its own. Cluster-scoped.
admissionPolicy:
  enabled: true

# Requires the Prometheus operator. Prometheus often selects objects by label: kube-prometheus-stack needs
# `release: NAME`, with the name of its own release.
podMonitor:
  # Create a PodMonitor for the operator. Groups always get their own, with these labels plus those in their
  # `spec.podMonitor`.
  enabled: false
  labels: {}
  interval: 30s
  # Scrape interval for members, in seconds. Default: that of Prometheus.
  memberIntervalSeconds: null
prometheusRule:
  enabled: false
  labels: {}
  # Evaluation interval, such as 30s. Default: that of Prometheus. More than 30s delays alerts.
  interval: ""
  # Names of alerts to disable, for example [QuorateMixedVersions].
  disabled: []
  # URL at which you publish docs/runbooks.md. Each alert links to its section in `runbook_url`.
  runbookUrl: ""
# Dashboards in a ConfigMap that Grafana's sidecar picks up: all groups, members, each service, and the operator.
dashboards:
  enabled: false
  labels:
    grafana_dashboard: "1"

# `helm test`: creates a TFTP server, a key-value store and a chat hub in the release's namespace (or the first of
# `watchNamespaces`), uses each through its Service, and removes all three.
tests:
  # `helm install` and `helm upgrade` always include the tests. This also includes them in `helm template`.
  enabled: false
  image:
    # Any image with `sh` and busybox (`tftp`, `nc`, `wget`). The registry defaults to `image.registry`.
    registry: ""
    repository: busybox
    tag: "1.36"
    digest: ""
  # How long to wait for the server and for the file.
  timeoutSeconds: 180
