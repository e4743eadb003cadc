# Together, these set every field of every kind, except that a TftpCluster restores only from an archive.
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: balanced}
spec:
  replicas: 5
  image: registry.example/agent:9
  imagePullPolicy: IfNotPresent
  imagePullSecrets:
  - {name: pull}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  storage:
    type: PersistentVolume
    size: 20Gi
    storageClassName: fast
    whenDeleted: Retain
    labels: {team: racks}
    annotations: {example.com/tier: gold}
  service:
    type: LoadBalancer
    port: 1069
    nodePort: 30069
    annotations: {example.com/pool: a}
    labels: {pool: racks}
    externalTrafficPolicy: Local
    loadBalancerClass: example.com/lb
    loadBalancerSourceRanges: [192.0.2.0/24]
    ipFamilies: [IPv6, IPv4]
  timing: Edge
  durability: Relaxed
  hibernate: true
  preferredLeaderZone: eu-west-1a
  scheduling:
    nodeSelector: {disk: ssd}
    spread: Preferred
    priorityClassName: high
    schedulerName: packer
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
          - matchExpressions:
            - {key: gpu, operator: DoesNotExist}
    topologySpreadConstraints:
    - {topologyKey: topology.kubernetes.io/zone, maxSkew: 2, minDomains: 3, whenUnsatisfiable: DoNotSchedule}
    - {topologyKey: example.com/rack, whenUnsatisfiable: ScheduleAnyway}
    tolerations:
    - {operator: Exists, key: a, effect: NoExecute, tolerationSeconds: 60}
    - {operator: Equal, key: b, value: c, effect: NoSchedule}
    - {key: d, effect: PreferNoSchedule}
  pod:
    labels: {team: racks}
    annotations: {example.com/logs: json}
    securityContext:
      runAsUser: 1000
      runAsGroup: 2000
      fsGroup: 2000
      supplementalGroups: [3000]
      seccompProfile: {type: Localhost, localhostProfile: quorate.json}
    env:
    - {name: SSL_CERT_FILE, value: /mnt/roots/ca.crt}
    - name: RUST_BACKTRACE
      valueFrom:
        configMapKeyRef: {name: debug, key: backtrace}
    volumes:
    - name: roots
      configMap: {name: roots}
    volumeMounts:
    - {name: roots, mountPath: /mnt/roots}
    - {name: roots, mountPath: /mnt/ca.crt, subPath: ca.crt}
  inheritedMetadata:
    labels: {example.com/cost-center: '7'}
    annotations: {example.com/owner: racks}
  podDisruptionBudget: {maxUnavailable: 2}
  podMonitor:
    labels: {release: prometheus}
    intervalSeconds: 15
  networkPolicy:
    enabled: true
    adminFrom:
    - podSelector:
        matchLabels: {app: prometheus}
    clientsFrom:
    - ipBlock: {cidr: 192.0.2.0/24}
  tls:
    mode: Secret
    secretRef: {name: peers}
  logLevel: debug
  logFormat: Text
  drainSeconds: 40
  upgrade: {type: OnDelete, minReadySeconds: 3, progressDeadlineSeconds: 60}
  backup:
    adoptArchive: true
    schedule: 0 3 * * *
    continuous: {keepDays: 14, lossSecondsMax: 10}
    trialIntervalDays: 3
    keep: {days: 14, last: 10}
    resources:
      requests: {cpu: 100m}
      limits: {memory: 1Gi}
    archive:
      type: S3
      encryptionSecretRef: {name: key, key: archive}
      s3:
        bucket: backups
        endpoint: https://s3.example.com
        prefix: old
        region: eu-west-1
        secretRef: {name: s3}
  restoreFrom:
    type: Archive
    optional: true
    archive: {name: former, namespace: other, before: '2026-01-01T00:00:00Z'}
  limits: {blockSizeMax: 1468, cacheBytesMax: 8Mi, contentBytesMax: 10Gi, filesMax: 5000, fragments: true, idleSecondsMax: 90,
    retransmissionsMax: 7, serveWithoutQuorum: false, sessionsMax: 500, sessionsPerClientMax: 50, uploadBytesMax: 2Mi,
    windowSizeMax: 16}
  ignoreCase: true
  uploads:
  - prefix: uploads/
    overwrite: true
    from: [10.0.0.0/24, '!10.0.0.128/25']
    leaderOnly: true
    writeOnly: true
  names:
  - pattern: ^secret/
    refuse: true
    from: [192.0.2.0/24]
  - pattern: ^old/(.*)$
    to: [new/$1, default]
    blockSizeMax: 512
    windowSizeMax: 1
    ignoredOptions: [tsize]
  - pattern: ^(?P<mac>[0-9a-f]{12})\.xml$
    to: [phone.xml]
    template:
      tables: [phones.json]
  - pattern: ^private/
    users: [phone]
  caches:
  - name: site
    replicas: 2
    prefixes: [boot/]
    budget: 64Mi
    rate: 256Ki
    storage:
      type: PersistentVolume
      size: 20Gi
      storageClassName: fast
      whenDeleted: Retain
      labels: {team: racks}
      annotations: {example.com/tier: gold}
    scheduling:
      nodeSelector: {disk: ssd}
      spread: Preferred
      priorityClassName: high
      schedulerName: packer
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - {key: gpu, operator: DoesNotExist}
      topologySpreadConstraints:
      - {topologyKey: topology.kubernetes.io/zone, maxSkew: 2, minDomains: 3, whenUnsatisfiable: DoNotSchedule}
      - {topologyKey: example.com/rack, whenUnsatisfiable: ScheduleAnyway}
      tolerations:
      - {operator: Exists, key: a, effect: NoExecute, tolerationSeconds: 60}
      - {operator: Equal, key: b, value: c, effect: NoSchedule}
      - {key: d, effect: PreferNoSchedule}
  mapFile: {name: rules, key: map}
  http:
    port: 8443
    connectionsMax: 100
    listDirectories: true
    tls:
      secretRef: {name: web}
    usersSecretRef: {name: users, key: phones}
  sources:
  - name: boot
    type: ConfigMap
    configMap: {name: boot-files, prefix: pxe}
  - name: images
    type: PersistentVolumeClaim
    persistentVolumeClaim: {claimName: images, prefix: images}
  - name: roots
    type: Directory
    directory: {path: /mnt/roots, prefix: certificates}
  - name: kernel
    type: Http
    http:
      url: https://mirror.example/vmlinuz
      path: vmlinuz
      bytesMax: 64Mi
      caConfigMapRef: {name: roots}
      sha256: ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad
---
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: virtual-ip}
spec:
  service:
    type: ClusterIP
    hostNetwork: true
    addresses: [10.0.0.100/24]
    interface: eth0
    virtualMac: true
    portOffset: 10
  proxyDhcp: {answerAll: true}
  scheduling: {spread: Required}
  timing: Lan
  durability: Strict
  logFormat: Json
  tls: {mode: Disabled}
  upgrade: {type: RollingUpdate}
  imagePullPolicy: Always
  backup:
    archive:
      type: PersistentVolumeClaim
      persistentVolumeClaim: {claimName: backups, path: old}
  restoreFrom:
    type: Archive
    archive: {backup: nightly}
    to: index:5121
    credentialsOfMoment: true
    skipFiles: [lost/initrd]
---
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: store}
spec:
  limits:
    advertisedClientUrl: https://{name}.example.com:2379
    allowedClientHostnames: [app.example.com, 192.0.2.7]
    connectionsMax: 500
    corsOrigins: ['https://app.example.com']
    historyBytesMax: 8Mi
    historySeconds: 600
    progressNotifySeconds: 5
    storageBytesMax: 64Mi
    transactionOpsMax: 256
    unknownAfterSeconds: 10
    userTokenSeconds: 3600
    valueBytesMax: 1Mi
  conflicts:
  - {prefix: arrival/, policy: Arrival}
  - {prefix: base/, policy: Base}
  - {prefix: latest/, policy: Latest}
  - {prefix: keepquorum/, policy: KeepQuorum}
  tokens:
    secretRef: {name: tokens, key: apps}
    allowedGrants:
    - {access: Write, prefix: /app/}
  clientTls:
    secretRef: {name: server}
    clientCaSecretRef: {name: clients, key: roots}
  caches:
  - name: site
    replicas: 2
    prefixes: [boot/]
    budget: 64Mi
    rate: 256Ki
  tls: {mode: SelfIssued}
  restoreFrom:
    type: Secret
    secret: {name: former, key: file}
  pod:
    securityContext:
      seccompProfile: {type: RuntimeDefault}
  backup:
    archive:
      type: S3
      s3:
        bucket: backups
        webIdentity: {roleArn: 'arn:aws:iam::123456789012:role/backup', audience: storage, stsEndpoint: 'https://sts.example.com'}
---
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: uploaded}
spec:
  restoreFrom: {type: Upload}
  clientTls:
    alternativeNames: [store.example.com, 192.0.2.7]
  storage: {type: Ephemeral, whenDeleted: Delete}
  service: {type: NodePort, externalTrafficPolicy: Cluster}
  imagePullPolicy: Never
  pod:
    securityContext:
      seccompProfile: {type: Unconfined}
---
apiVersion: quorate.dev/v1alpha1
kind: AdcHub
metadata: {name: hub}
spec:
  hub:
    name: Old hub
    description: A hub
    motd: Welcome
    rules: Be kind
    publicAddress: adcs://hub.example.com:1511
    owner: Ann
    website: https://example.com
    network: Example
    hybrid: {ipv4: 192.0.2.1, ipv6: '2001:db8::1', port: 1512}
    historyLinesMax: 100
    historyLinesOnJoin: 3
    loginHistoryHours: 24
  admission:
    usersMax: 500
    reservedPlaces: 5
    redirectWhenFull: adc://a.example.com:1511,adcs://b.example.com:1511
    registeredOnly: true
    selfRegistration: true
    exactNicks: true
    setupSecondsMax: 20
    graceSeconds: 100
    shareBytesMin: 1Gi
    slotsMin: 1
    hubsMax: 20
    searchCharsMin: 4
    chatClassMin: Registered
    privateClassMin: Registered
    searchClassMin: Operator
    downloadClassMin: Owner
    forbiddenNicks: [admin*]
    forbiddenWords: [spam]
    chatLinesMax: 10
    tlsClassMin: guest
    natNetworks: [192.168.0.0/16]
    natAddress: 192.0.2.1
  limits:
    connectionsMax: 600
    connectionsPerAddressMax: 8
    lineBytesMax: 32Ki
    sendQueueBytesMax: 2Mi
    slowReaderSecondsMax: 30
    keepAliveSeconds: 20
    accountsMax: 1000
    bansMax: 100
    proxyNetworks: [198.51.100.0/24]
    threads: 2
    floodLimits:
      chat: {burst: 11, intervalMilliseconds: 300}
      private: {burst: 12, intervalMilliseconds: 300}
      search: {burst: 13, intervalMilliseconds: 300}
      info: {burst: 14, intervalMilliseconds: 300}
      other: {burst: 15, intervalMilliseconds: 300}
  frontends: Leader
  registeredUsers:
    secretRef: {name: users, key: accounts}
  clientTls:
    secretRef: {name: hub}
  restoreFrom:
    type: PersistentVolumeClaim
    persistentVolumeClaim: {claimName: backups, path: hub.backup}
---
apiVersion: quorate.dev/v1alpha1
kind: AdcHub
metadata: {name: everywhere}
spec: {frontends: EveryMember}
---
apiVersion: quorate.dev/v1alpha1
kind: QuorateBackup
metadata: {name: balanced}
spec:
  of: {kind: TftpCluster, name: balanced}
  trial: true
---
apiVersion: quorate.dev/v1alpha1
kind: QuorateBackup
metadata: {name: store}
spec:
  of: {kind: KvCluster, name: store}
  trial: true
---
apiVersion: quorate.dev/v1alpha1
kind: QuorateBackup
metadata: {name: hub}
spec:
  of: {kind: AdcHub, name: hub}
  trial: true
---
apiVersion: quorate.dev/v1alpha1
kind: KvUser
metadata: {name: app}
spec:
  cluster: {name: store}
  grants:
  - {prefix: app/, access: Write}
  - {prefix: shared/, access: Read}
  - {prefix: '', access: Admin}
  mountPath: /etc/store
  overlapSeconds: 600
  rotation: 2
---
apiVersion: quorate.dev/v1alpha1
kind: BootProfile
metadata: {name: installer}
spec:
  cluster: {name: virtual-ip}
  kernel:
    url: https://mirror.example/vmlinuz
    sha256: ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad
  initrds:
  - url: https://mirror.example/initrd
    sha256: ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad
  installs: true
  cmdline: ks={{ profile_url }}/ks.cfg
  files:
  - {name: ks.cfg.j2, content: 'network --hostname={{ name }}'}
  - name: firmware.cpio
    download:
      url: https://mirror.example/firmware.cpio
      sha256: ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad
---
apiVersion: quorate.dev/v1alpha1
kind: BootProfile
metadata: {name: rescue}
spec:
  cluster: {name: virtual-ip}
  script: |
    #!ipxe
    shell
---
apiVersion: quorate.dev/v1alpha1
kind: BootDevice
metadata: {name: web1}
spec:
  cluster: {name: virtual-ip}
  macs: ['52:54:00:00:00:01', '52:54:00:00:00:02']
  uuid: 00112233-4455-6677-8899-aabbccddeeff
  serial: CZ1234
  variables: {disk: /dev/sda}
  profile: installer
  once: true
  installation: 2
  installBefore: '2027-01-31T18:00:00Z'
---
apiVersion: quorate.dev/v1alpha1
kind: BootDevice
metadata: {name: bench}
spec:
  cluster: {name: virtual-ip}
  macs: ['52:54:00:00:00:03']
  profile: installer
  once: false
  everyBoot: true
---
# The shared fields again, for the other kinds.
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: balanced}
spec:
  replicas: 5
  image: registry.example/agent:9
  imagePullPolicy: IfNotPresent
  imagePullSecrets:
  - {name: pull}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  storage:
    type: PersistentVolume
    size: 20Gi
    storageClassName: fast
    whenDeleted: Retain
    labels: {team: racks}
    annotations: {example.com/tier: gold}
  service:
    type: LoadBalancer
    port: 1069
    nodePort: 30069
    annotations: {example.com/pool: a}
    labels: {pool: racks}
    externalTrafficPolicy: Local
    loadBalancerClass: example.com/lb
    loadBalancerSourceRanges: [192.0.2.0/24]
    ipFamilies: [IPv6, IPv4]
  timing: Edge
  durability: Relaxed
  hibernate: true
  preferredLeaderZone: eu-west-1a
  scheduling:
    nodeSelector: {disk: ssd}
    spread: Preferred
    priorityClassName: high
    schedulerName: packer
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
          - matchExpressions:
            - {key: gpu, operator: DoesNotExist}
    topologySpreadConstraints:
    - {topologyKey: topology.kubernetes.io/zone, maxSkew: 2, minDomains: 3, whenUnsatisfiable: DoNotSchedule}
    - {topologyKey: example.com/rack, whenUnsatisfiable: ScheduleAnyway}
    tolerations:
    - {operator: Exists, key: a, effect: NoExecute, tolerationSeconds: 60}
    - {operator: Equal, key: b, value: c, effect: NoSchedule}
    - {key: d, effect: PreferNoSchedule}
  pod:
    labels: {team: racks}
    annotations: {example.com/logs: json}
    securityContext:
      runAsUser: 1000
      runAsGroup: 2000
      fsGroup: 2000
      supplementalGroups: [3000]
      seccompProfile: {type: Localhost, localhostProfile: quorate.json}
    env:
    - {name: SSL_CERT_FILE, value: /mnt/roots/ca.crt}
    - name: RUST_BACKTRACE
      valueFrom:
        configMapKeyRef: {name: debug, key: backtrace}
    volumes:
    - name: roots
      configMap: {name: roots}
    volumeMounts:
    - {name: roots, mountPath: /mnt/roots}
    - {name: roots, mountPath: /mnt/ca.crt, subPath: ca.crt}
  inheritedMetadata:
    labels: {example.com/cost-center: '7'}
    annotations: {example.com/owner: racks}
  podDisruptionBudget: {maxUnavailable: 2}
  podMonitor:
    labels: {release: prometheus}
    intervalSeconds: 15
  networkPolicy:
    enabled: true
    adminFrom:
    - podSelector:
        matchLabels: {app: prometheus}
    clientsFrom:
    - ipBlock: {cidr: 192.0.2.0/24}
  tls:
    mode: Secret
    secretRef: {name: peers}
  logLevel: debug
  logFormat: Text
  drainSeconds: 40
  upgrade: {type: OnDelete, minReadySeconds: 3, progressDeadlineSeconds: 60}
  backup:
    adoptArchive: true
    schedule: 0 3 * * *
    continuous: {keepDays: 14, lossSecondsMax: 10}
    trialIntervalDays: 3
    keep: {days: 14, last: 10}
    resources:
      requests: {cpu: 100m}
      limits: {memory: 1Gi}
    archive:
      type: S3
      encryptionSecretRef: {name: key, key: archive}
      s3:
        bucket: backups
        endpoint: https://s3.example.com
        prefix: old
        region: eu-west-1
        secretRef: {name: s3}
  restoreFrom:
    type: Archive
    optional: true
    archive: {name: former, namespace: other, before: '2026-01-01T00:00:00Z'}
  caches:
  - name: site
    replicas: 2
    prefixes: [boot/]
    budget: 64Mi
    rate: 256Ki
    storage:
      type: PersistentVolume
      size: 20Gi
      storageClassName: fast
      whenDeleted: Retain
      labels: {team: racks}
      annotations: {example.com/tier: gold}
    scheduling:
      nodeSelector: {disk: ssd}
      spread: Preferred
      priorityClassName: high
      schedulerName: packer
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - {key: gpu, operator: DoesNotExist}
      topologySpreadConstraints:
      - {topologyKey: topology.kubernetes.io/zone, maxSkew: 2, minDomains: 3, whenUnsatisfiable: DoNotSchedule}
      - {topologyKey: example.com/rack, whenUnsatisfiable: ScheduleAnyway}
      tolerations:
      - {operator: Exists, key: a, effect: NoExecute, tolerationSeconds: 60}
      - {operator: Equal, key: b, value: c, effect: NoSchedule}
      - {key: d, effect: PreferNoSchedule}
---
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: virtual-ip}
spec:
  service:
    type: ClusterIP
    hostNetwork: true
    addresses: [10.0.0.100/24]
    interface: eth0
    virtualMac: true
    portOffset: 10
  backup:
    archive:
      type: PersistentVolumeClaim
      persistentVolumeClaim: {claimName: backups, path: old}
  restoreFrom:
    type: Archive
    archive: {backup: nightly}
    to: index:5121
---
apiVersion: quorate.dev/v1alpha1
kind: AdcHub
metadata: {name: balanced}
spec:
  replicas: 5
  image: registry.example/agent:9
  imagePullPolicy: IfNotPresent
  imagePullSecrets:
  - {name: pull}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  storage:
    type: PersistentVolume
    size: 20Gi
    storageClassName: fast
    whenDeleted: Retain
    labels: {team: racks}
    annotations: {example.com/tier: gold}
  service:
    type: LoadBalancer
    port: 1069
    nodePort: 30069
    annotations: {example.com/pool: a}
    labels: {pool: racks}
    externalTrafficPolicy: Local
    loadBalancerClass: example.com/lb
    loadBalancerSourceRanges: [192.0.2.0/24]
    ipFamilies: [IPv6, IPv4]
  timing: Edge
  durability: Relaxed
  hibernate: true
  preferredLeaderZone: eu-west-1a
  scheduling:
    nodeSelector: {disk: ssd}
    spread: Preferred
    priorityClassName: high
    schedulerName: packer
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms:
          - matchExpressions:
            - {key: gpu, operator: DoesNotExist}
    topologySpreadConstraints:
    - {topologyKey: topology.kubernetes.io/zone, maxSkew: 2, minDomains: 3, whenUnsatisfiable: DoNotSchedule}
    - {topologyKey: example.com/rack, whenUnsatisfiable: ScheduleAnyway}
    tolerations:
    - {operator: Exists, key: a, effect: NoExecute, tolerationSeconds: 60}
    - {operator: Equal, key: b, value: c, effect: NoSchedule}
    - {key: d, effect: PreferNoSchedule}
  pod:
    labels: {team: racks}
    annotations: {example.com/logs: json}
    securityContext:
      runAsUser: 1000
      runAsGroup: 2000
      fsGroup: 2000
      supplementalGroups: [3000]
      seccompProfile: {type: Localhost, localhostProfile: quorate.json}
    env:
    - {name: SSL_CERT_FILE, value: /mnt/roots/ca.crt}
    - name: RUST_BACKTRACE
      valueFrom:
        configMapKeyRef: {name: debug, key: backtrace}
    volumes:
    - name: roots
      configMap: {name: roots}
    volumeMounts:
    - {name: roots, mountPath: /mnt/roots}
    - {name: roots, mountPath: /mnt/ca.crt, subPath: ca.crt}
  inheritedMetadata:
    labels: {example.com/cost-center: '7'}
    annotations: {example.com/owner: racks}
  podDisruptionBudget: {maxUnavailable: 2}
  podMonitor:
    labels: {release: prometheus}
    intervalSeconds: 15
  networkPolicy:
    enabled: true
    adminFrom:
    - podSelector:
        matchLabels: {app: prometheus}
    clientsFrom:
    - ipBlock: {cidr: 192.0.2.0/24}
  tls:
    mode: Secret
    secretRef: {name: peers}
  logLevel: debug
  logFormat: Text
  drainSeconds: 40
  upgrade: {type: OnDelete, minReadySeconds: 3, progressDeadlineSeconds: 60}
  backup:
    adoptArchive: true
    schedule: 0 3 * * *
    continuous: {keepDays: 14, lossSecondsMax: 10}
    trialIntervalDays: 3
    keep: {days: 14, last: 10}
    resources:
      requests: {cpu: 100m}
      limits: {memory: 1Gi}
    archive:
      type: S3
      encryptionSecretRef: {name: key, key: archive}
      s3:
        bucket: backups
        endpoint: https://s3.example.com
        prefix: old
        region: eu-west-1
        secretRef: {name: s3}
  restoreFrom:
    type: Archive
    optional: true
    archive: {name: former, namespace: other, before: '2026-01-01T00:00:00Z'}
---
apiVersion: quorate.dev/v1alpha1
kind: AdcHub
metadata: {name: virtual-ip}
spec:
  service:
    type: ClusterIP
    hostNetwork: true
    addresses: [10.0.0.100/24]
    interface: eth0
    virtualMac: true
    portOffset: 10
  backup:
    archive:
      type: PersistentVolumeClaim
      persistentVolumeClaim: {claimName: backups, path: old}
  restoreFrom:
    type: Archive
    archive: {backup: nightly}
    to: index:5121
---
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: web-identity}
spec:
  backup:
    archive:
      type: S3
      s3:
        bucket: backups
        webIdentity: {roleArn: 'arn:aws:iam::123456789012:role/backup', audience: storage, stsEndpoint: 'https://sts.example.com'}
---
apiVersion: quorate.dev/v1alpha1
kind: AdcHub
metadata: {name: from-secret}
spec:
  backup:
    archive:
      type: S3
      s3:
        bucket: backups
        webIdentity: {roleArn: 'arn:aws:iam::123456789012:role/backup', audience: storage, stsEndpoint: 'https://sts.example.com'}
  restoreFrom:
    type: Secret
    secret: {name: former, key: file}
---
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: from-volume}
spec:
  restoreFrom:
    type: PersistentVolumeClaim
    persistentVolumeClaim: {claimName: backups, path: hub.backup}
