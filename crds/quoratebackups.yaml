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
            description: 'One backup, taken now: a `TftpCluster`, `KvCluster` or `AdcHub` of the same namespace must say in `backup.archive` where it goes. The file stays when this object is deleted.'
            properties:
              of:
                description: The group of which it is taken.
                properties:
                  kind:
                    description: The kind of its resource.
                    enum:
                    - TftpCluster
                    - KvCluster
                    - AdcHub
                    type: string
                  name:
                    description: The name of its resource.
                    maxLength: 40
                    minLength: 1
                    type: string
                required:
                - kind
                - name
                type: object
              trial:
                default: false
                description: 'Whether the backup is tried: a group of one member is founded from it in a pod of its own, which nobody else reaches, serves with all that is in it, and ends. Default: false.'
                type: boolean
            required:
            - of
            type: object
            x-kubernetes-validations:
            - message: 'a QuorateBackup cannot be changed: make another one'
              rule: self == oldSelf
          status:
            description: What became of a backup.
            properties:
              backup:
                description: 'Its name in the archive: a new group can begin with it.'
                maxLength: 300
                type: string
              bytes:
                description: Bytes of the state and of all files.
                format: int64
                type: integer
              completedAt:
                description: When it was done, or had failed.
                format: date-time
                type: string
              logIndex:
                description: The last index of the group's log whose effects it holds.
                format: int64
                type: integer
              message:
                description: What went wrong or is waited for, in a sentence.
                maxLength: 1024
                type: string
              reason:
                description: 'Why it is delayed or has failed, in one word: `BackupStuck`, `BackupRefused`, `BackupFailed`, `ForeignArchive` or `TrialFailed`. None while nothing is wrong.'
                maxLength: 64
                type: string
              state:
                description: '`Waiting`: another backup of the group is taken first. `Running`. `Done`. `Failed`: `message` says why.'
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
