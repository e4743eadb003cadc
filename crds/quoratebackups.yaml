# Written by `quorate-operator crds`. Do not edit: change api/src instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: quoratebackups.quorate.dev
spec:
  group: quorate.dev
  names:
    categories:
    - quorate
    kind: QuorateBackup
    plural: quoratebackups
    shortNames:
    - qbackup
    singular: quoratebackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.of.name
      name: Of
      type: string
    - jsonPath: .status.state
      name: State
      type: string
    - jsonPath: .status.backup
      name: Backup
      type: string
    - jsonPath: .status.bytes
      name: Bytes
      type: integer
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: One backup of a group.
        properties:
          spec:
            description: An on-demand backup of a `TftpCluster`, `KvCluster` or `AdcHub` in the same namespace, which must set `backup.archive`. Deleting this object does not delete the backup.
            properties:
              of:
                description: The group to back up.
                properties:
                  kind:
                    description: Kind of the group's resource.
                    enum:
                    - TftpCluster
                    - KvCluster
                    - AdcHub
                    type: string
                  name:
                    description: Name of the group's resource.
                    maxLength: 40
                    minLength: 1
                    type: string
                required:
                - kind
                - name
                type: object
              trial:
                default: false
                description: 'Verify the backup with a test restore: an isolated pod restores a one-member group from it, checks that the group serves all its data, and exits. Default: false.'
                type: boolean
            required:
            - of
            type: object
            x-kubernetes-validations:
            - message: 'a QuorateBackup is immutable: create a new one'
              rule: self == oldSelf
          status:
            default:
              observedGeneration: -1
            description: Progress and result of a backup.
            properties:
              backup:
                description: The backup's name in the archive, for use in `restoreFrom`.
                maxLength: 300
                type: string
              bytes:
                description: Size of the state and all files, in bytes.
                format: int64
                type: integer
              completedAt:
                description: When the backup completed or failed.
                format: date-time
                type: string
              conditions:
                description: '`state` as the kstatus conditions `Ready`, `Reconciling` and `Stalled`.'
                items:
                  description: One aspect of the resource's state, as of an observed generation.
                  properties:
                    lastTransitionTime:
                      description: When `status` last changed.
                      format: date-time
                      type: string
                    message:
                      description: Human-readable details, and what to do.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: The generation of the spec that the condition refers to.
                      format: int64
                      minimum: 0
                      type: integer
                    reason:
                      description: Machine-readable cause of the last transition.
                      maxLength: 1024
                      minLength: 1
                      pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      type: string
                    type:
                      description: Name of the condition, such as `Ready`.
                      maxLength: 316
                      pattern: ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              logIndex:
                description: Last Raft log index included in the backup.
                format: int64
                type: integer
              message:
                description: What went wrong, or what the backup is waiting for.
                maxLength: 1024
                type: string
              observedGeneration:
                description: Generation of the spec that this status describes; -1 until the operator has seen the backup.
                format: int64
                type: integer
              reason:
                description: 'Machine-readable cause of a delay or failure: `BackupStuck`, `BackupRefused`, `BackupFailed`, `ForeignArchive` or `TrialFailed`. Unset while nothing is wrong.'
                maxLength: 64
                type: string
              state:
                description: '`Waiting`: queued behind another backup of the group. `Running`. `Done`. `Failed`: `message` says why.'
                enum:
                - Waiting
                - Running
                - Done
                - Failed
                type: string
            type: object
        required:
        - spec
        title: QuorateBackup
        type: object
        x-kubernetes-validations:
        - message: 'the name may have at most 63 characters: it names a Job'
          optionalOldSelf: true
          rule: self.metadata.name.size() <= 63 || oldSelf.hasValue()
    served: true
    storage: true
    subresources:
      status: {}
