# Written by `quorate-operator crds`. Do not edit: change api/src instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvusers.quorate.dev
spec:
  group: quorate.dev
  names:
    categories:
    - quorate
    kind: KvUser
    plural: kvusers
    singular: kvuser
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].message
      name: Message
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An application's access to a key-value store.
        properties:
          spec:
            description: An application's rights in a `KvCluster`. The operator writes its endpoints, CA and credentials into a Secret of the same name. Deleting the resource revokes them.
            properties:
              cluster:
                description: The `KvCluster` of this namespace. It must be closed, or have `tokens`. Immutable.
                properties:
                  name:
                    description: The object's name.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              grants:
                description: What the user may do, 1 to 32 entries.
                items:
                  description: A right on the keys with one prefix.
                  properties:
                    access:
                      description: '`Read`: read and watch. `Write`: also write. `Admin`: with the empty prefix, also maintenance and all leases.'
                      enum:
                      - Read
                      - Write
                      - Admin
                      type: string
                    prefix:
                      description: The prefix of the keys, such as `/app/`. An empty one stands for all keys.
                      maxLength: 500
                      type: string
                  required:
                  - access
                  - prefix
                  type: object
                maxItems: 32
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - prefix
                x-kubernetes-list-type: map
              mountPath:
                default: /etc/quorate/kv
                description: 'The directory at which the application mounts the Secret, for `ETCDCTL_CACERT`. Default: `/etc/quorate/kv`.'
                maxLength: 253
                pattern: ^(/[-._A-Za-z0-9]+)+$
                type: string
              overlapSeconds:
                default: 86400
                description: 'Seconds for which the former password stays valid after a rotation, 0 to 2592000. Lowering it also ends a running overlap sooner. Default: 86400.'
                format: int32
                maximum: 2592000
                minimum: 0
                type: integer
              rotation:
                default: 0
                description: 'Change this number to get a new password. Reverting it to the number before keeps the passwords. Default: 0.'
                format: int32
                maximum: 2147483647
                minimum: 0
                type: integer
            required:
            - cluster
            - grants
            type: object
            x-kubernetes-validations:
            - message: '`cluster` may not be changed: create another resource'
              rule: self.cluster == oldSelf.cluster
          status:
            default:
              observedGeneration: -1
            description: Whether the group has what the resource describes.
            properties:
              conditions:
                description: '`Ready`, and `Stalled` while an administrator must act.'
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
              observedGeneration:
                description: Generation of the spec that this status describes; -1 until the operator has seen the resource.
                format: int64
                type: integer
            type: object
        required:
        - spec
        title: KvUser
        type: object
        x-kubernetes-validations:
        - message: 'the name may have at most 63 characters: the group uses it too'
          rule: self.metadata.name.size() <= 63
    served: true
    storage: true
    subresources:
      status: {}
