# Written by `quorate-operator crds`. Do not edit: change api/src instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bootprofiles.quorate.dev
spec:
  group: quorate.dev
  names:
    categories:
    - quorate
    kind: BootProfile
    plural: bootprofiles
    singular: bootprofile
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
        description: What machines boot from a TFTP server.
        properties:
          spec:
            description: 'What machines boot: a kernel with its initrds and command line, or an iPXE script, and attached files. The group downloads each URL once. Machines keep getting the former version until it has all files.'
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
              cmdline:
                description: The kernel's command line. It is a template if it contains `{{` or `{%`.
                maxLength: 16384
                type: string
              files:
                description: Attached files, such as a kickstart file, at most 64.
                items:
                  description: A file that is attached to a profile.
                  properties:
                    content:
                      description: The file's text.
                      maxLength: 262144
                      type: string
                    download:
                      description: Where the group downloads the file.
                      properties:
                        sha256:
                          description: SHA-256 of the file, 64 hex digits. A download that does not match is rejected.
                          maxLength: 64
                          minLength: 64
                          pattern: ^[0-9a-fA-F]{64}$
                          type: string
                        url:
                          description: URL of the file, `http://` or `https://`.
                          maxLength: 2048
                          minLength: 8
                          pattern: ^https?://[!-~]+$
                          type: string
                      required:
                      - sha256
                      - url
                      type: object
                    name:
                      description: The file's name below `profile_url`. `NAME.j2` is a template, which each device gets as `NAME`.
                      maxLength: 140
                      minLength: 1
                      pattern: ^[_A-Za-z0-9][-._A-Za-z0-9]*(/[_A-Za-z0-9][-._A-Za-z0-9]*)*$
                      type: string
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: set either `content` or `download`
                    rule: has(self.content) != has(self.download)
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              initrds:
                description: The initrds, in order, at most 16.
                items:
                  description: A file on a web server.
                  properties:
                    sha256:
                      description: SHA-256 of the file, 64 hex digits. A download that does not match is rejected.
                      maxLength: 64
                      minLength: 64
                      pattern: ^[0-9a-fA-F]{64}$
                      type: string
                    url:
                      description: URL of the file, `http://` or `https://`.
                      maxLength: 2048
                      minLength: 8
                      pattern: ^https?://[!-~]+$
                      type: string
                  required:
                  - sha256
                  - url
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-type: atomic
              installs:
                description: 'Whether the profile installs a system. A device then boots it only with `once: true` or `everyBoot`.'
                type: boolean
              kernel:
                description: The kernel.
                properties:
                  sha256:
                    description: SHA-256 of the file, 64 hex digits. A download that does not match is rejected.
                    maxLength: 64
                    minLength: 64
                    pattern: ^[0-9a-fA-F]{64}$
                    type: string
                  url:
                    description: URL of the file, `http://` or `https://`.
                    maxLength: 2048
                    minLength: 8
                    pattern: ^https?://[!-~]+$
                    type: string
                required:
                - sha256
                - url
                type: object
              script:
                description: The text of an iPXE script, instead of a kernel.
                maxLength: 262144
                pattern: ^#![ig]pxe
                type: string
            required:
            - cluster
            type: object
            x-kubernetes-validations:
            - message: '`cluster` may not be changed: create another resource'
              rule: self.cluster == oldSelf.cluster
            - message: set either `kernel` or `script`
              rule: has(self.kernel) != has(self.script)
            - message: '`initrds` and `cmdline` need `kernel`'
              rule: has(self.kernel) || !has(self.initrds) && !has(self.cmdline)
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
        title: BootProfile
        type: object
        x-kubernetes-validations:
        - message: 'the name may have at most 63 characters: the group uses it too'
          rule: self.metadata.name.size() <= 63
    served: true
    storage: true
    subresources:
      status: {}
