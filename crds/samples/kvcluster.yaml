# A key-value store that speaks TLS and admits only its KvUsers. The operator writes the endpoint, CA and credentials of
# the user `shop` into the Secret `shop`. A pod takes it with `envFrom`, and mounts it at /etc/quorate/kv.
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata:
  name: store
spec:
  replicas: 3
  clientTls: {}
  tokens: {}
---
apiVersion: quorate.dev/v1alpha1
kind: KvUser
metadata:
  name: shop
spec:
  cluster:
    name: store
  grants:
    - prefix: /shop/
      access: Write
