# A key-value store that admits every client; `curl http://settings:2390/v1/kv/colour` reads from the leader.
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata:
  name: settings
spec:
  access: Open
  replicas: 3
  limits:
    valueBytesMax: 1Mi
