# A key-value store with an edge cache at a branch office. Its members run on nodes with the label `site: main`, the
# cache on one with `site: harbour`. The Service `branches-cache-harbour` serves reads with `consistent=false` from the
# cache, even while the WAN link is down.
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata:
  name: branches
spec:
  replicas: 3
  scheduling:
    nodeSelector:
      site: main
  tls:
    mode: SelfIssued
  caches:
    - name: harbour
      scheduling:
        nodeSelector:
          site: harbour
