# Written by `quorate-operator crds`. Do not edit: change api/src instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: quoraterestores.quorate.dev
spec:
  group: quorate.dev
  names:
    categories:
    - quorate
    kind: QuorateRestore
    plural: quoraterestores
    shortNames:
    - qrestore
    singular: quoraterestore
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.of.name
      name: Of
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.message
      name: Message
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: One restore of a running group.
        properties:
          spec:
            description: Takes a `TftpCluster`, `KvCluster` or `AdcHub` of the same namespace back to a moment or a backup in its archive. It runs once. Deleting this object deletes the group's former volumes.
            properties:
              backup:
                description: The backup's name in the archive, or the name of a `QuorateBackup`. Beside `to`, it selects the timeline.
                maxLength: 300
                minLength: 1
                pattern: ^[-._A-Za-z0-9]+$
                type: string
              credentialsOfMoment:
                description: 'Take the users, passwords and bans of the restored moment. Default: false, which takes the latest ones in the archive.'
                type: boolean
              of:
                description: The group to restore. It needs `backup.archive` and persistent volumes.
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
              skipFiles:
                description: The paths of a boot server's files to leave out, because the archive has lost them.
                items:
                  maxLength: 512
                  minLength: 1
                  type: string
                maxItems: 100
                type: array
                x-kubernetes-list-type: atomic
              to:
                description: 'With continuous backup: the moment to restore. It is a time such as `2026-12-21T09:36:15Z`, `index:N`, a store''s `revision:N`, or `latest`.'
                maxLength: 40
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: '`to` must be a time such as 2026-12-21T09:36:15Z, or index:N, revision:N or latest'
                  rule: self.matches(r'^(latest|(index|revision):[0-9]{1,19}|[0-9]{4}(-[0-9]{2}){2}T[0-9]{2}(:[0-9]{2}){2}(\.[0-9]{1,9})?(Z|[-+][0-9]{2}:[0-9]{2}))$')
            required:
            - of
            type: object
            x-kubernetes-validations:
            - message: 'a QuorateRestore is immutable: create a new one'
              rule: self == oldSelf
            - message: a QuorateRestore needs `to` or `backup`
              rule: has(self.to) || has(self.backup)
          status:
            default:
              observedGeneration: -1
            description: Progress and result of a restore.
            properties:
              completedAt:
                description: When the restore completed or failed.
                format: date-time
                type: string
              conditions:
                description: '`phase` as the kstatus conditions `Ready`, `Reconciling` and `Stalled`.'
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
              message:
                description: The progress within the phase, or why the restore has failed.
                maxLength: 1024
                type: string
              observedGeneration:
                description: Generation of the spec that this status describes; -1 until the operator has seen the restore.
                format: int64
                type: integer
              phase:
                description: '`Waiting`. `Restoring`: a Job fills a new volume, while the group serves. `Switching`: the members restart on the new volumes. `Done`. `Failed`: the group runs on its former volumes.'
                enum:
                - Waiting
                - Restoring
                - Switching
                - Done
                - Failed
                type: string
            type: object
        required:
        - spec
        title: QuorateRestore
        type: object
    served: true
    storage: true
    subresources:
      status: {}
