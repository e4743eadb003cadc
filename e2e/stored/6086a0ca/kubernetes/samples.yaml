# The resources in crds/samples.
apiVersion: quorate.dev/v1alpha1
kind: AdcHub
metadata:
  name: lounge
spec:
  replicas: 3
  hub:
    name: Lounge
    description: Talk about anything
  admission:
    usersMax: 2000
---
apiVersion: quorate.dev/v1alpha1
kind: BootProfile
metadata:
  name: debian
spec:
  cluster:
    name: racks
  installs: true
  script: |
    #!ipxe
    set from http://deb.debian.org/debian/dists/stable/main/installer-amd64/current/images/netboot/debian-installer/amd64
    kernel ${from}/linux initrd=initrd.gz initrd=preseed.cfg
    initrd ${from}/initrd.gz
    initrd preseed.cfg /preseed.cfg
    boot
  files:
    - name: preseed.cfg.j2
      content: |
        d-i netcfg/hostname string {{ name }}
        d-i partman-auto/disk string {{ disk }}
---
apiVersion: quorate.dev/v1alpha1
kind: BootDevice
metadata:
  name: web1
spec:
  cluster:
    name: racks
  macs: ["52:54:00:12:34:56"]
  variables:
    disk: /dev/sda
  profile: debian
  once: true
  installation: 1
  installBefore: "2026-01-31T18:00:00Z"
---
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
---
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata:
  name: saved
spec:
  replicas: 3
  backup:
    # Also streams every change, so that any moment of the last 7 days can be restored.
    continuous: {}
    schedule: "15 * * * *"
    keep: {last: 744, days: 31}
    archive:
      type: S3
      s3:
        bucket: backups
        endpoint: https://minio.example:9000
        secretRef: {name: bucket}
  # After a disaster this same manifest restores the newest backup. On the first day there is none, and the store starts empty.
  restoreFrom: {type: Archive, optional: true}
---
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
---
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata:
  name: settings
spec:
  replicas: 3
  limits:
    valueBytesMax: 1Mi
---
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
---
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata:
  name: racks
spec:
  replicas: 3
  service:
    hostNetwork: true
    addresses: [192.0.2.10/24]
  # Tells each machine that has a BootDevice where to boot from, so your DHCP server needs no change.
  proxyDhcp: {}
---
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
---
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata:
  name: served
spec:
  replicas: 3
  sources:
    - name: files
      type: ConfigMap
      configMap:
        name: served-files
---
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata:
  name: phones
spec:
  replicas: 3
  sources:
    - name: files
      type: ConfigMap
      configMap:
        name: phones-files
  mapFile:
    name: phones-map
    key: map
  names:
    - pattern: ^(?<mac>[0-9a-f]{12}).cfg$
      to: [phone.cfg]
      template:
        tables: [phones.json]
  http:
    listDirectories: true
---
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata:
  name: lab
spec:
  replicas: 3
  storage:
    type: Ephemeral
    size: 512Mi
    whenDeleted: Delete
  scheduling:
    spread: Preferred
  logLevel: info,tftp=debug
---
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
---
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata:
  name: boot
spec:
  replicas: 3
