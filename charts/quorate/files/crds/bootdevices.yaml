# Written by `quorate-operator crds`. Do not edit: change api/src instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bootdevices.quorate.dev
spec:
  group: quorate.dev
  names:
    categories:
    - quorate
    kind: BootDevice
    plural: bootdevices
    singular: bootdevice
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.cluster.name
      name: Cluster
      type: string
    - jsonPath: .status.boots
      name: Profile
      type: string
    - jsonPath: .status.stage
      name: Stage
      type: string
    - jsonPath: .status.lastBoot
      name: Last boot
      type: date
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
        description: A machine that boots from a TFTP server.
        properties:
          spec:
            description: One machine, and what it boots. The device named `default` stands for all machines without a record. Deleting the resource sends the machine to its local disk.
            properties:
              cluster:
                description: The `TftpCluster` of this namespace. Immutable.
                properties:
                  name:
                    description: The object's name.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              everyBoot:
                description: 'With `once: false`: confirms that the machine is to boot a profile that installs, every time.'
                type: boolean
              installBefore:
                description: 'With `once`: the deadline of the installation, such as `2027-01-31T18:00:00Z`. No group starts it later.'
                format: date-time
                type: string
              installation:
                default: 1
                description: 'With `once`: the number of the installation. Each number boots at most once, so raise it to install again. Default: 1.'
                format: int32
                maximum: 2147483647
                minimum: 1
                type: integer
              macs:
                description: The MAC addresses of all ports from which the machine may boot, 1 to 16.
                items:
                  maxLength: 17
                  pattern: ^([0-9a-fA-F]{2}[-:.]?){5}[0-9a-fA-F]{2}$
                  type: string
                maxItems: 16
                minItems: 1
                type: array
                x-kubernetes-list-type: set
              once:
                description: Whether the machine boots the profile a single time, as for an installation, and its local disk from then on.
                type: boolean
              profile:
                description: 'What the machine boots: the name of a profile, `local` for its disk, or `raspberry-pi`.'
                maxLength: 64
                minLength: 1
                pattern: ^[A-Za-z0-9][-._A-Za-z0-9]*$
                type: string
              serial:
                description: The machine's SMBIOS serial number.
                maxLength: 64
                minLength: 1
                type: string
              uuid:
                description: The machine's SMBIOS UUID.
                maxLength: 36
                pattern: ^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$
                type: string
              variables:
                additionalProperties:
                  maxLength: 8192
                  type: string
                description: Values for the profile's templates, at most 128, with 8 KiB in all.
                maxProperties: 128
                type: object
            required:
            - cluster
            - profile
            type: object
            x-kubernetes-validations:
            - message: '`cluster` may not be changed: create another resource'
              rule: self.cluster == oldSelf.cluster
            - message: 'a profile needs `once: true` or `once: false`, and ''local'' and ''raspberry-pi'' cannot boot once'
              rule: 'self.profile in [''local'', ''raspberry-pi''] ? !has(self.once) || !self.once : has(self.once)'
          status:
            default:
              observedGeneration: -1
            description: What the group knows of a machine.
            properties:
              boots:
                description: What the machine boots now, in words, such as `local, after debian (once)`.
                maxLength: 128
                type: string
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
              installation:
                description: The highest `installation` that a group has been given.
                format: int32
                type: integer
              lastBoot:
                description: When the machine last booted from the group.
                format: date-time
                type: string
              observedGeneration:
                description: Generation of the spec that this status describes; -1 until the operator has seen the resource.
                format: int64
                type: integer
              stage:
                description: 'How far its latest boot has come: `offered`, `loading`, `started`, `local`, `failed` or `conflict`. `waiting` while its installation waits for an administrator, and `expired` after its deadline.'
                maxLength: 32
                type: string
            type: object
        required:
        - spec
        title: BootDevice
        type: object
        x-kubernetes-validations:
        - message: 'the name may have at most 63 characters: the group uses it too'
          rule: self.metadata.name.size() <= 63
        - message: set `macs`, `uuid` or `serial`, except on the device named `default`
          rule: (self.metadata.name == 'default') != (has(self.spec.macs) || has(self.spec.uuid) || has(self.spec.serial))
    served: true
    storage: true
    subresources:
      status: {}
