---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  annotations:
    example.com/owner: racks
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    example.com/cost-center: '7'
  name: boot
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    example.com/owner: racks
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    example.com/cost-center: '7'
  name: boot
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
rules:
- apiGroups:
  - discovery.k8s.io
  resourceNames:
  - boot-leader-ipv6
  - boot-leader-ipv4
  resources:
  - endpointslices
  verbs:
  - get
  - list
  - watch
  - update
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    example.com/owner: racks
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    example.com/cost-center: '7'
  name: boot
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: boot
subjects:
- kind: ServiceAccount
  name: boot
  namespace: racks
---
apiVersion: v1
data:
  config.json: |-
    {
      "admin": {
        "advertise": "$(POD_NAME).boot-members.racks.svc.cluster.local:9400",
        "listen": "[::]:9400"
      },
      "clientAddress": "boot.racks.svc.cluster.local:1069",
      "dataDir": "/var/lib/quorate/data",
      "drainSeconds": 40,
      "durability": "relaxed",
      "kubernetes": {
        "leaderSlices": [
          "boot-leader-ipv6",
          "boot-leader-ipv4"
        ],
        "namespace": "$(POD_NAMESPACE)",
        "nodeName": "$(NODE_NAME)",
        "podIps": "$(POD_IPS)",
        "podName": "$(POD_NAME)",
        "podUid": "$(POD_UID)",
        "serviceAccountDir": "/var/run/secrets/kubernetes.io/serviceaccount"
      },
      "logFormat": "text",
      "logLevel": "debug",
      "name": "$(POD_NAME)",
      "peer": {
        "advertise": "$(POD_NAME).boot-members.racks.svc.cluster.local:7400",
        "listen": "[::]:7400"
      },
      "peerTls": {
        "caFile": "/etc/quorate/peer-tls/ca.crt",
        "certFile": "/etc/quorate/peer-tls/tls.crt",
        "keyFile": "/etc/quorate/peer-tls/tls.key",
        "serverName": "boot-members.racks.svc"
      },
      "service": {
        "blockSizeMax": 1468,
        "cacheBytesMax": 8388608,
        "kind": "tftp",
        "listen": "[::]:6969",
        "sessionsMax": 10,
        "sessionsPerClientMax": 9,
        "sources": [
          {
            "directory": "/etc/quorate/sources/boot",
            "name": "boot",
            "prefix": "pxe",
            "type": "directory"
          },
          {
            "directory": "/etc/quorate/sources/images",
            "name": "images",
            "prefix": "",
            "type": "directory"
          },
          {
            "directory": "/mnt/roots",
            "name": "roots",
            "prefix": "certificates",
            "type": "directory"
          },
          {
            "bytesMax": 67108864,
            "caFile": "/etc/quorate/sources/kernel/ca.crt",
            "name": "kernel",
            "path": "vmlinuz",
            "sha256": "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad",
            "type": "http",
            "url": "https://mirror.example/vmlinuz"
          }
        ],
        "uploads": [
          {
            "from": [
              "192.0.2.0/24"
            ],
            "overwrite": true,
            "prefix": "backup/"
          }
        ]
      },
      "timing": "edge",
      "tokenFile": "/etc/quorate/token/token"
    }
immutable: true
kind: ConfigMap
metadata:
  annotations:
    example.com/owner: racks
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    example.com/cost-center: '7'
  name: boot-config-6246c2d539
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    example.com/owner: racks
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    example.com/cost-center: '7'
  name: boot-members
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  clusterIP: None
  ipFamilies:
  - IPv6
  - IPv4
  ipFamilyPolicy: RequireDualStack
  ports:
  - name: peer
    port: 7400
    protocol: TCP
    targetPort: peer
  - name: admin
    port: 9400
    protocol: TCP
    targetPort: admin
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/name: quorate
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    a.example/b: c
    example.com/owner: racks
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    endpointslice.kubernetes.io/skip-mirror: 'true'
    example.com/cost-center: '7'
    pool: racks
  name: boot
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  externalTrafficPolicy: Local
  ipFamilies:
  - IPv6
  - IPv4
  ipFamilyPolicy: RequireDualStack
  loadBalancerClass: lb.example/x
  loadBalancerSourceRanges:
  - 192.0.2.0/24
  ports:
  - name: tftp
    nodePort: 30069
    port: 1069
    protocol: UDP
    targetPort: 6969
  type: LoadBalancer
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    example.com/owner: racks
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    example.com/cost-center: '7'
  name: boot-read
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  ipFamilies:
  - IPv6
  - IPv4
  ipFamilyPolicy: RequireDualStack
  ports:
  - name: admin
    port: 9400
    protocol: TCP
    targetPort: admin
  selector:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/name: quorate
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  annotations:
    example.com/owner: racks
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    example.com/cost-center: '7'
  name: boot
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  maxUnavailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: tftp
      app.kubernetes.io/instance: boot
      app.kubernetes.io/name: quorate
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  annotations:
    example.com/owner: racks
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    example.com/cost-center: '7'
  name: boot
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  ingress:
  - ports:
    - port: 9400
      protocol: TCP
  - ports:
    - port: 6969
      protocol: UDP
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: tftp
          app.kubernetes.io/instance: boot
          app.kubernetes.io/name: quorate
    ports:
    - port: 7400
      protocol: TCP
    - port: 7400
      protocol: UDP
  podSelector:
    matchLabels:
      app.kubernetes.io/component: tftp
      app.kubernetes.io/instance: boot
      app.kubernetes.io/name: quorate
  policyTypes:
  - Ingress
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    example.com/owner: racks
    quorate.dev/configuration: 6246c2d539
    quorate.dev/generation: '4'
    quorate.dev/live-config: 9e3359f278 6246c2d539
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    example.com/cost-center: '7'
  name: boot
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  minReadySeconds: 3
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 5
  revisionHistoryLimit: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: tftp
      app.kubernetes.io/instance: boot
      app.kubernetes.io/name: quorate
  serviceName: boot-members
  template:
    metadata:
      annotations:
        example.com/logs: json
        kubectl.kubernetes.io/default-container: agent
      labels:
        app.kubernetes.io/component: tftp
        app.kubernetes.io/instance: boot
        app.kubernetes.io/managed-by: quorate-operator
        app.kubernetes.io/name: quorate
        team: racks
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: gpu
                operator: DoesNotExist
      automountServiceAccountToken: false
      containers:
      - args:
        - run
        - --config
        - /etc/quorate/config/config.json
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: POD_UID
          valueFrom:
            fieldRef:
              fieldPath: metadata.uid
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: POD_IPS
          valueFrom:
            fieldRef:
              fieldPath: status.podIPs
        - name: NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: SSL_CERT_FILE
          value: /mnt/roots/ca.crt
        - name: RUST_BACKTRACE
          valueFrom:
            configMapKeyRef:
              key: backtrace
              name: debug
        image: registry.example/agent:9
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /healthz
            port: admin
          periodSeconds: 10
          timeoutSeconds: 5
        name: agent
        ports:
        - containerPort: 6969
          name: tftp
          protocol: UDP
        - containerPort: 7400
          name: peer
          protocol: TCP
        - containerPort: 9400
          name: admin
          protocol: TCP
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /readyz
            port: admin
          periodSeconds: 2
          timeoutSeconds: 5
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 100m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 60
          httpGet:
            path: /healthz
            port: admin
          periodSeconds: 1
          timeoutSeconds: 5
        volumeMounts:
        - mountPath: /var/lib/quorate
          name: data
        - mountPath: /etc/quorate/config
          name: config
          readOnly: true
        - mountPath: /etc/quorate/token
          name: token
          readOnly: true
        - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          name: kubernetes
          readOnly: true
        - mountPath: /etc/quorate/peer-tls
          name: peer-tls
          readOnly: true
        - mountPath: /etc/quorate/sources/boot
          name: source-boot
          readOnly: true
        - mountPath: /etc/quorate/sources/images
          name: source-images
          readOnly: true
        - mountPath: /etc/quorate/sources/kernel
          name: source-kernel
          readOnly: true
        - mountPath: /mnt/roots
          name: mnt-roots
          readOnly: true
      dnsPolicy: ClusterFirstWithHostNet
      enableServiceLinks: false
      hostNetwork: true
      imagePullSecrets:
      - name: pull
      nodeSelector:
        disk: ssd
      priorityClassName: high
      schedulerName: packer
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 2000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          localhostProfile: quorate.json
          type: Localhost
        supplementalGroups:
        - 3000
      serviceAccountName: boot
      terminationGracePeriodSeconds: 65
      tolerations:
      - effect: NoExecute
        key: k
        operator: Exists
        tolerationSeconds: 60
      topologySpreadConstraints:
      - labelSelector:
          matchExpressions:
          - key: quorate.dev/surplus
            operator: DoesNotExist
          matchLabels:
            app.kubernetes.io/component: tftp
            app.kubernetes.io/instance: boot
            app.kubernetes.io/name: quorate
        maxSkew: 1
        nodeTaintsPolicy: Honor
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchExpressions:
          - key: quorate.dev/surplus
            operator: DoesNotExist
          matchLabels:
            app.kubernetes.io/component: tftp
            app.kubernetes.io/instance: boot
            app.kubernetes.io/name: quorate
        maxSkew: 2
        nodeTaintsPolicy: Honor
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: DoNotSchedule
      - labelSelector:
          matchExpressions:
          - key: quorate.dev/surplus
            operator: DoesNotExist
          matchLabels:
            app.kubernetes.io/component: tftp
            app.kubernetes.io/instance: boot
            app.kubernetes.io/name: quorate
        maxSkew: 1
        nodeTaintsPolicy: Honor
        topologyKey: example.com/rack
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - configMap:
          name: boot-config-6246c2d539
        name: config
      - name: token
        secret:
          defaultMode: 288
          secretName: boot-token
      - name: kubernetes
        projected:
          defaultMode: 288
          sources:
          - serviceAccountToken:
              expirationSeconds: 3607
              path: token
          - configMap:
              items:
              - key: ca.crt
                path: ca.crt
              name: kube-root-ca.crt
          - downwardAPI:
              items:
              - fieldRef:
                  fieldPath: metadata.namespace
                path: namespace
      - name: peer-tls
        secret:
          defaultMode: 288
          secretName: boot-peer-tls
      - configMap:
          name: boot-files
        name: source-boot
      - name: source-images
        persistentVolumeClaim:
          claimName: images
          readOnly: true
      - configMap:
          name: roots
        name: source-kernel
      - configMap:
          name: roots
        name: mnt-roots
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      labels:
        app.kubernetes.io/component: tftp
        app.kubernetes.io/instance: boot
        app.kubernetes.io/name: quorate
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 7Gi
      storageClassName: fast
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  annotations:
    example.com/owner: racks
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    example.com/cost-center: '7'
    release: prometheus
  name: boot
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  podMetricsEndpoints:
  - interval: 15s
    path: /metrics
    port: admin
  selector:
    matchLabels:
      app.kubernetes.io/component: tftp
      app.kubernetes.io/instance: boot
      app.kubernetes.io/name: quorate
