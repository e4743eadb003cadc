---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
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
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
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
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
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
        "listen": "0.0.0.0:9400"
      },
      "clientAddress": "boot.racks.svc.cluster.local:69",
      "dataDir": "/var/lib/quorate/data",
      "kubernetes": {
        "leaderSlices": [
          "boot-leader-ipv4"
        ],
        "namespace": "$(POD_NAMESPACE)",
        "nodeName": "$(NODE_NAME)",
        "podIps": "$(POD_IPS)",
        "podName": "$(POD_NAME)",
        "podUid": "$(POD_UID)",
        "serviceAccountDir": "/var/run/secrets/kubernetes.io/serviceaccount"
      },
      "name": "$(POD_NAME)",
      "peer": {
        "advertise": "$(POD_NAME).boot-members.racks.svc.cluster.local:7400",
        "listen": "0.0.0.0:7400"
      },
      "peerTls": {
        "caFile": "/etc/quorate/peer-tls/ca.crt",
        "certFile": "/etc/quorate/peer-tls/tls.crt",
        "keyFile": "/etc/quorate/peer-tls/tls.key",
        "serverName": "boot-members.racks.svc"
      },
      "service": {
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
  name: boot-config-3a00848da7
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
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
    endpointslice.kubernetes.io/skip-mirror: 'true'
  name: boot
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
    port: 69
    protocol: UDP
    targetPort: 6969
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
  name: boot-read
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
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
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
  name: boot
  namespace: racks
  ownerReferences:
  - apiVersion: quorate.dev/v1alpha1
    controller: true
    kind: TftpCluster
    name: boot
    uid: 11111111-1111
spec:
  maxUnavailable: 1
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
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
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
    quorate.dev/configuration: 3a00848da7
    quorate.dev/generation: '4'
    quorate.dev/live-config: 12da8ea2d1 3a00848da7
  labels:
    app.kubernetes.io/component: tftp
    app.kubernetes.io/instance: boot
    app.kubernetes.io/managed-by: quorate-operator
    app.kubernetes.io/name: quorate
  name: boot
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
  replicas: 3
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
        kubectl.kubernetes.io/default-container: agent
      labels:
        app.kubernetes.io/component: tftp
        app.kubernetes.io/instance: boot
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
        image: registry.example/quorate-agent:1.2.3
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
        - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          name: kubernetes
          readOnly: true
        - mountPath: /etc/quorate/peer-tls
          name: peer-tls
          readOnly: true
      enableServiceLinks: false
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
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - configMap:
          name: boot-config-3a00848da7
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
          storage: 2Gi
