# A key-value store that replaces etcd for the API servers of another Kubernetes cluster. Start them with
#
#   --etcd-servers=https://apiserver-store.NAMESPACE.svc:2390
#   --etcd-cafile=... --etcd-certfile=... --etcd-keyfile=...
#
# Change the names of both Secrets to yours, and the sizes at the end.
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata:
  name: apiserver-store
spec:
  replicas: 3
  clientTls:
    # `tls.crt` and `tls.key`: the members' server certificate. It must have the host name of `--etcd-servers`.
    secretRef:
      name: apiserver-store-server
    # `ca.crt`: the CA of the API servers' client certificates. Any client with such a certificate has full access.
    clientCaSecretRef:
      name: apiserver-store-clients
  # Certificates between members, which the operator issues.
  tls:
    mode: SelfIssued
  limits:
    # Equivalent to etcd's quota; up to 8Gi. The sizes below grow with it.
    storageBytesMax: 2Gi
  resources:
    requests:
      cpu: 500m
      # Two and a half times the quota.
      memory: 5Gi
  storage:
    # Six times the quota.
    size: 12Gi
