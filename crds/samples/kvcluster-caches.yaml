# A key-value store with an edge cache at a branch office. Its members run on nodes with the label `site: main`, the
# cache on one with `site: harbour`. `curl http://branches-cache-harbour:2390/v1/kv/colour?consistent=false` reads from
# the cache, even while the WAN link is down.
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
