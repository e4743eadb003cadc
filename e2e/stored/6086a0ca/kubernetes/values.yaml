# The chart's defaults, and then values for what they leave empty.
image:
  registry: docker.io
  pullSecrets: []
operator:
  image: {repository: quorate/operator, tag: '', digest: '', pullPolicy: IfNotPresent}
  replicas: 2
  maxConcurrentUpgrades: 1
  listen: '[::]:8080'
  logLevel: info
  logFormat: json
  requireTls: false
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ''
  podDisruptionBudget: {enabled: true}
  networkPolicy: {enabled: true}
agent:
  image: {repository: quorate/agent, tag: '', digest: ''}
serviceAccount:
  create: true
  name: ''
  annotations: {}
watchNamespaces: []
clusterDomain: cluster.local
rbac: {create: true, aggregate: true, watchSecrets: false}
crds: {enabled: true}
admissionPolicy: {enabled: true}
podMonitor:
  enabled: false
  labels: {}
  interval: 30s
  memberIntervalSeconds: null
prometheusRule:
  enabled: false
  labels: {}
  interval: ''
  disabled: []
  runbookUrl: ''
dashboards:
  enabled: false
  labels: {grafana_dashboard: '1'}
tests:
  enabled: false
  image: {registry: '', repository: busybox, tag: '1.36', digest: ''}
  timeoutSeconds: 180
---
global: {team: racks}
image:
  registry: registry.example
  pullSecrets:
  - {name: pull}
operator:
  image: {tag: '1.0', digest: 'sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad', pullPolicy: Always}
  listen: 0.0.0.0:8081
  logFormat: text
  requireTls: true
  podLabels: {team: racks}
  podAnnotations: {example.com/logs: text}
  nodeSelector: {disk: ssd}
  tolerations:
  - {operator: Exists}
  affinity:
    nodeAffinity: {}
  priorityClassName: high
agent:
  image: {registry: registry.example, tag: '1.0'}
serviceAccount:
  create: false
  name: quorate
  annotations: {example.com/role: operator}
watchNamespaces: [racks, phones]
podMonitor:
  enabled: true
  labels: {release: prometheus}
  memberIntervalSeconds: 15
prometheusRule:
  enabled: true
  labels: {release: prometheus}
  interval: 30s
  disabled: [QuorateMixedVersions]
  runbookUrl: https://example.com/runbooks
