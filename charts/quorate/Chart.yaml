apiVersion: v2
name: quorate
description: Operator for highly available TFTP servers, key-value stores and chat hubs, with Raft replication and fast failover
type: application
version: 0.1.0
appVersion: 0.1.0
# The CRDs and the admission policy use features that older API servers lack.
kubeVersion: ">=1.33.0-0"
keywords: [tftp, pxe, raft, operator]
annotations:
  artifacthub.io/category: networking
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Full Lifecycle
  artifacthub.io/crds: |
    - kind: TftpCluster
      version: v1alpha1
      name: tftpclusters.quorate.dev
      displayName: TFTP server
      description: A highly available TFTP server
    - kind: KvCluster
      version: v1alpha1
      name: kvclusters.quorate.dev
      displayName: Key-value store
      description: A highly available, linearizable key-value store with HTTP, gRPC and etcd APIs
    - kind: AdcHub
      version: v1alpha1
      name: adchubs.quorate.dev
      displayName: ADC hub
      description: A highly available ADC chat hub
    - kind: QuorateBackup
      version: v1alpha1
      name: quoratebackups.quorate.dev
      displayName: Backup
      description: One backup of a group
    - kind: QuorateRestore
      version: v1alpha1
      name: quoraterestores.quorate.dev
      displayName: Restore
      description: One restore of a running group
    - kind: BootProfile
      version: v1alpha1
      name: bootprofiles.quorate.dev
      displayName: Boot profile
      description: What machines boot from a TFTP server
    - kind: BootDevice
      version: v1alpha1
      name: bootdevices.quorate.dev
      displayName: Boot device
      description: A machine that boots from a TFTP server
    - kind: KvUser
      version: v1alpha1
      name: kvusers.quorate.dev
      displayName: Key-value user
      description: An application's access to a key-value store
