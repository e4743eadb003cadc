# A key-value store, which speaks TLS and admits only its KvUsers. The operator writes the endpoint, CA and credentials of
# each user into a Secret of its name: `store-app` for all keys, and `shop` for one prefix. A pod takes such a Secret with
# `envFrom`, and mounts it at /etc/quorate/kv.
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata:
  name: store
spec:
  replicas: 3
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
