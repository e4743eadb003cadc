---
apiVersion: v1
data:
  config.json: |-
    {
      "admin": {
        "advertise": "$(POD_NAME).boot-caches-harbour.racks.svc.cluster.local:9400",
        "listen": "0.0.0.0:9400"
      },
      "cache": {
        "budget": 3221225472,
        "members": [
          "boot-0.boot-members.racks.svc.cluster.local:7400",
          "boot-1.boot-members.racks.svc.cluster.local:7400",
          "boot-2.boot-members.racks.svc.cluster.local:7400"
        ],
        "near": [
          "boot-cache-harbour-0.boot-caches-harbour.racks.svc.cluster.local:7400",
          "boot-cache-harbour-1.boot-caches-harbour.racks.svc.cluster.local:7400"
        ],
        "prefixes": [
          "/phones/",
          "boot/"
        ],
        "rate": 262144
      },
      "clientAddress": "boot-cache-harbour.racks.svc.cluster.local:1069",
      "dataDir": "/var/lib/quorate/data",
      "name": "$(POD_NAME)",
      "peer": {
        "advertise": "$(POD_NAME).boot-caches-harbour.racks.svc.cluster.local:7400",
        "listen": "0.0.0.0:7400"
      },
      "peerTls": {
        "caFile": "/etc/quorate/peer-tls/ca.crt",
        "certFile": "/etc/quorate/peer-tls/tls.crt",
        "keyFile": "/etc/quorate/peer-tls/tls.key",
        "serverName": "boot-members.racks.svc"
      },
      "service": {
        "blockSizeMax": 1468,
        "kind": "tftp",
        "listen": "0.0.0.0:6969"
      },
      "tokenFile": "/etc/quorate/token/token"
    }
immutable: true
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
  name: boot-cache-harbour-config-93d9e86107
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
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
  name: boot-caches-harbour
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  clusterIP: None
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
    app.kubernetes.io/component: tftp-cache
    app.kubernetes.io/instance: boot-cache-harbour
    app.kubernetes.io/name: quorate
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
  name: boot-cache-harbour
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  ports:
  - name: tftp
    port: 1069
    protocol: UDP
    targetPort: 6969
  selector:
    app.kubernetes.io/component: tftp-cache
    app.kubernetes.io/instance: boot-cache-harbour
    app.kubernetes.io/name: quorate
  trafficDistribution: PreferClose
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
  name: boot-cache-harbour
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
          app.kubernetes.io/component: tftp-cache
          app.kubernetes.io/instance: boot-cache-harbour
          app.kubernetes.io/name: quorate
    ports:
    - port: 7400
      protocol: TCP
    - port: 7400
      protocol: UDP
  podSelector:
    matchLabels:
      app.kubernetes.io/component: tftp-cache
      app.kubernetes.io/instance: boot-cache-harbour
      app.kubernetes.io/name: quorate
  policyTypes:
  - Ingress
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    quorate.dev/configuration: 93d9e86107
    quorate.dev/generation: '4'
    quorate.dev/live-config: e2904bf299 93d9e86107
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
  name: boot-cache-harbour
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  minReadySeconds: 0
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 2
  revisionHistoryLimit: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: tftp-cache
      app.kubernetes.io/instance: boot-cache-harbour
      app.kubernetes.io/name: quorate
  serviceName: boot-caches-harbour
  template:
    metadata:
      annotations:
        kubectl.kubernetes.io/default-container: agent
      labels:
        app.kubernetes.io/component: tftp-cache
        app.kubernetes.io/instance: boot-cache-harbour
        app.kubernetes.io/managed-by: quorate-operator
        app.kubernetes.io/name: quorate
    spec:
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
        image: registry.example/agent:9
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
          requests:
            cpu: 50m
            memory: 64Mi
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
        - mountPath: /etc/quorate/peer-tls
          name: peer-tls
          readOnly: true
      enableServiceLinks: false
      nodeSelector:
        site: harbour
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: boot
      terminationGracePeriodSeconds: 30
      tolerations:
      - key: remote
        operator: Exists
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
      topologySpreadConstraints:
      - labelSelector:
          matchExpressions:
          - key: quorate.dev/surplus
            operator: DoesNotExist
          matchLabels:
            app.kubernetes.io/component: tftp-cache
            app.kubernetes.io/instance: boot-cache-harbour
            app.kubernetes.io/name: quorate
        maxSkew: 1
        nodeTaintsPolicy: Honor
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
      - labelSelector:
          matchExpressions:
          - key: quorate.dev/surplus
            operator: DoesNotExist
          matchLabels:
            app.kubernetes.io/component: tftp-cache
            app.kubernetes.io/instance: boot-cache-harbour
            app.kubernetes.io/name: quorate
        maxSkew: 1
        nodeTaintsPolicy: Honor
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - configMap:
          name: boot-cache-harbour-config-93d9e86107
        name: config
      - name: token
        secret:
          defaultMode: 288
          secretName: boot-token
      - name: peer-tls
        secret:
          defaultMode: 288
          secretName: boot-peer-tls
  updateStrategy:
    type: RollingUpdate
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      labels:
        app.kubernetes.io/component: tftp-cache
        app.kubernetes.io/instance: boot-cache-harbour
        app.kubernetes.io/name: quorate
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 4Gi
