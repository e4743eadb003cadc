# A TFTP server for network boot: a load balancer address outside the cluster that preserves the clients' source
# addresses, so that their downloads survive a failover.
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata:
  name: pxe
spec:
  replicas: 5
  storage:
    size: 20Gi
  service:
    type: LoadBalancer
    externalTrafficPolicy: Local
  limits:
    sessionsPerClientMax: 100
    contentBytesMax: 15Gi
  resources:
    requests:
      cpu: 250m
      memory: 256Mi
  tls:
    mode: SelfIssued
