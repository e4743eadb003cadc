# A TFTP server with an edge cache at a branch office. Its members run on nodes with the label `site: main`, the cache
# on one with `site: harbour`. Clients there use the Service `offices-cache-harbour`, even while the WAN link is down.
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata:
  name: offices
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
      prefixes: [phones/, boot/]
      rate: 256Ki
