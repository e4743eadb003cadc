# Written by `quorate-operator crds`. Do not edit: change api/src instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: tftpclusters.quorate.dev
spec:
  group: quorate.dev
  names:
    categories:
    - quorate
    kind: TftpCluster
    plural: tftpclusters
    shortNames:
    - tftp
    singular: tftpcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.leader.name
      name: Leader
      type: string
    - jsonPath: .status.membersReady
      name: Members
      type: string
    - jsonPath: .status.version
      name: Version
      type: string
    - jsonPath: .status.route
      name: Route
      priority: 1
      type: string
    - jsonPath: .status.addresses[0]
      name: Address
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A TFTP server that survives its machines: running downloads go on when the leader is lost.'
        properties:
          spec:
            description: The wanted state of a TFTP server.
            properties:
              backup:
                description: Backups that happen by themselves, and where all backups of the group are kept.
                properties:
                  adoptArchive:
                    description: 'Whether backups are written although the group''s folder in the archive holds those of another group, which are never removed. Default: false.'
                    type: boolean
                  archive:
                    description: 'Where they are kept. Groups may share one place: each has a folder of its own there.'
                    properties:
                      encryptionSecretRef:
                        description: 'A Secret whose entry `key` encrypts the backups: at least 32 characters, such as `openssl rand -hex 32` prints. Without this very key nobody reads them again. Default: they are not encrypted.'
                        properties:
                          name:
                            description: The object's name.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      persistentVolumeClaim:
                        description: 'With type `PersistentVolumeClaim`: the volume.'
                        properties:
                          claimName:
                            description: Name of the PersistentVolumeClaim. One pod at a time writes there.
                            maxLength: 253
                            minLength: 1
                            type: string
                          path:
                            description: 'Path of a folder on the volume, without a leading slash. Default: the volume''s own.'
                            maxLength: 500
                            minLength: 1
                            pattern: ^[-_A-Za-z0-9][-._A-Za-z0-9]*(/[-_A-Za-z0-9][-._A-Za-z0-9]*)*$
                            type: string
                        required:
                        - claimName
                        type: object
                      s3:
                        description: 'With type `S3`: the bucket.'
                        properties:
                          bucket:
                            description: The bucket's name.
                            maxLength: 255
                            minLength: 1
                            pattern: ^[A-Za-z0-9][-._A-Za-z0-9]*$
                            type: string
                          endpoint:
                            description: 'The server''s address, such as `https://minio.example:9000`. Default: Amazon S3.'
                            maxLength: 500
                            minLength: 8
                            pattern: ^https?://[!-~]+$
                            type: string
                          prefix:
                            description: 'What the keys of all objects begin with, such as `backups/site-1`. Default: nothing.'
                            maxLength: 500
                            minLength: 1
                            pattern: ^[-._A-Za-z0-9]+(/[-._A-Za-z0-9]+)*$
                            type: string
                          region:
                            description: 'The bucket''s region. Default: us-east-1.'
                            maxLength: 64
                            minLength: 1
                            pattern: ^[-A-Za-z0-9]+$
                            type: string
                          secretRef:
                            description: A Secret with the entries `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. It may also have `AWS_SESSION_TOKEN`, and `ca.crt` with the authority of the server's certificate.
                            properties:
                              name:
                                description: The object's name.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                        required:
                        - bucket
                        - secretRef
                        type: object
                      type:
                        description: '`S3`: a bucket of Amazon S3, or of a server that speaks its protocol. `PersistentVolumeClaim`: a volume.'
                        enum:
                        - S3
                        - PersistentVolumeClaim
                        type: string
                    required:
                    - type
                    type: object
                    x-kubernetes-validations:
                    - message: '`s3` must be set with type ''S3'', and may not be set otherwise'
                      rule: (self.type == 'S3') == has(self.s3)
                    - message: '`persistentVolumeClaim` must be set with type ''PersistentVolumeClaim'', and may not be set otherwise'
                      rule: (self.type == 'PersistentVolumeClaim') == has(self.persistentVolumeClaim)
                  keep:
                    default:
                      last: 30
                    description: Which of the backups that were taken by `schedule` stay. Those of a `QuorateBackup` of yours always do.
                    properties:
                      days:
                        description: 'Number of days for which a backup stays at most, 1 to 36500. Default: no limit.'
                        format: int32
                        maximum: 36500
                        minimum: 1
                        type: integer
                      last:
                        default: 30
                        description: 'Number of backups that stay, 1 to 10000. Default: 30.'
                        format: int32
                        maximum: 10000
                        minimum: 1
                        type: integer
                    type: object
                  resources:
                    description: 'What the backup pod requests and may use. Default: the same as a member.'
                    properties:
                      limits:
                        additionalProperties:
                          maxLength: 32
                          minimum: 0
                          pattern: ^[0-9]+(\.[0-9]{1,9})?([KMGTPE]i|[munkMGTPE])?$
                          x-kubernetes-int-or-string: true
                        description: 'What a pod may use at most, by resource: `cpu`, `memory`. Default: no limit.'
                        maxProperties: 16
                        type: object
                      requests:
                        additionalProperties:
                          maxLength: 32
                          minimum: 0
                          pattern: ^[0-9]+(\.[0-9]{1,9})?([KMGTPE]i|[munkMGTPE])?$
                          x-kubernetes-int-or-string: true
                        description: 'What the scheduler reserves for each pod, by resource: `cpu`, `memory`.'
                        maxProperties: 16
                        type: object
                    type: object
                  schedule:
                    description: 'When backups are taken, as `cron` writes it, in UTC: minute, hour, day of the month, month, day of the week. The first one is taken when the group is bootstrapped. Default: only when a `QuorateBackup` asks for one.'
                    maxLength: 100
                    minLength: 9
                    pattern: ^\s*(\S+\s+){4}\S+\s*$
                    type: string
                  trialIntervalDays:
                    default: 7
                    description: 'Days between two test restores of a scheduled backup, 0 to 365. 0 turns them off. Default: 7.'
                    format: int32
                    maximum: 365
                    minimum: 0
                    type: integer
                required:
                - archive
                type: object
              caches:
                description: 'Caches near clients, an entry for each place, at most 32. They hold the server''s files and are no members: they serve also while the line to the members is down.'
                items:
                  description: The caches at one place. What is not set here, such as the image, is as members have it.
                  properties:
                    budget:
                      description: 'How much disk the files of a cache may take together. Those of the first prefixes have room first, and what does not fit is left out. Default: three quarters of `storage.size`.'
                      maxLength: 12
                      minimum: 0
                      pattern: ^[0-9]{1,9}([KMGT]i|[kMGT])?$
                      x-kubernetes-int-or-string: true
                      x-kubernetes-validations:
                      - message: '`caches.budget` must be at least 1'
                        rule: quantity(string(self)).compareTo(quantity('1')) >= 0
                    name:
                      description: 'Name of the place, unique: 1 to 20 lowercase letters, digits or `-`. The Service `boot-cache-NAME` of a resource `boot` leads to the caches there.'
                      maxLength: 20
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    prefixes:
                      description: 'How the names of the files begin that a cache holds, the most important first, at most 64. Default: all files.'
                      items:
                        maxLength: 500
                        minLength: 1
                        type: string
                      maxItems: 64
                      type: array
                      x-kubernetes-list-type: atomic
                    rate:
                      description: 'How much a cache fetches in a second at most, such as `256Ki`. Default: as much as the line carries.'
                      maxLength: 12
                      minimum: 0
                      pattern: ^[0-9]{1,9}([KMGT]i|[kMGT])?$
                      x-kubernetes-int-or-string: true
                      x-kubernetes-validations:
                      - message: '`caches.rate` must be at least 1'
                        rule: quantity(string(self)).compareTo(quantity('1')) >= 0
                    replicas:
                      default: 1
                      description: 'Number of caches there, 1 to 32. Each file comes over their line once. Default: 1.'
                      format: int32
                      maximum: 32
                      minimum: 1
                      type: integer
                    scheduling:
                      default:
                        spread: Required
                      description: 'On which nodes they run, and how they are spread: the fields of the resource''s own `scheduling`.'
                      properties:
                        affinity:
                          description: 'Which nodes and which other pods the pods prefer, need or avoid: an `Affinity` of Kubernetes, as in `pod.spec.affinity`.'
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        nodeSelector:
                          additionalProperties:
                            maxLength: 63
                            type: string
                          description: Labels that a node must have to run the pods, at most 32.
                          maxProperties: 32
                          type: object
                        priorityClassName:
                          description: Name of the pods' PriorityClass.
                          maxLength: 253
                          minLength: 1
                          type: string
                        schedulerName:
                          description: 'Name of the scheduler that finds nodes for the pods. Default: that of Kubernetes.'
                          maxLength: 253
                          minLength: 1
                          type: string
                        spread:
                          default: Required
                          description: 'How the pods are spread over nodes. `Required`: evenly; a pod waits until there is room on the right node. `Preferred`: evenly where there is room. Default: `Required`.'
                          enum:
                          - Required
                          - Preferred
                          type: string
                        tolerations:
                          description: Taints of nodes that the pods tolerate, at most 32.
                          items:
                            description: A taint that the pods tolerate.
                            properties:
                              effect:
                                description: What a taint does to pods that do not tolerate it.
                                enum:
                                - NoSchedule
                                - PreferNoSchedule
                                - NoExecute
                                type: string
                              key:
                                description: The taint's key. Without it every key fits; `operator` must be `Exists` then.
                                maxLength: 316
                                minLength: 1
                                type: string
                              operator:
                                default: Equal
                                description: 'How the taint''s value is compared. `Equal`: it must be `value`. `Exists`: it may be anything. Default: `Equal`.'
                                enum:
                                - Equal
                                - Exists
                                type: string
                              tolerationSeconds:
                                description: 'Seconds for which a pod stays on a node that gets the taint; only with effect `NoExecute`. Default: for ever.'
                                format: int32
                                maximum: 2147483647
                                minimum: 0
                                type: integer
                              value:
                                description: The taint's value, with operator `Equal`.
                                maxLength: 63
                                type: string
                            type: object
                            x-kubernetes-validations:
                            - message: '`value` may not be set with operator ''Exists'''
                              rule: self.operator != 'Exists' || !has(self.value)
                            - message: '`key` must be set with operator ''Equal'''
                              rule: self.operator == 'Exists' || has(self.key)
                            - message: '`tolerationSeconds` may only be set with effect ''NoExecute'''
                              rule: '!has(self.tolerationSeconds) || (has(self.effect) && self.effect == ''NoExecute'')'
                          maxItems: 32
                          type: array
                          x-kubernetes-list-type: atomic
                        topologySpreadConstraints:
                          description: How the pods are spread over racks, rooms or zones, at most 8 constraints. One for `kubernetes.io/hostname` replaces `spread`; one for `topology.kubernetes.io/zone` replaces the usual preference for different zones.
                          items:
                            description: How pods are spread over the values of one node label.
                            properties:
                              maxSkew:
                                default: 1
                                description: 'By how many pods two values of the label may differ, 1 to 7. Default: 1.'
                                format: int32
                                maximum: 7
                                minimum: 1
                                type: integer
                              topologyKey:
                                description: The node label whose values name the racks, rooms or zones.
                                maxLength: 317
                                minLength: 1
                                type: string
                              whenUnsatisfiable:
                                default: DoNotSchedule
                                description: 'What happens to a pod that fits nowhere under this constraint. `DoNotSchedule`: it waits. `ScheduleAnyway`: it runs elsewhere. Default: `DoNotSchedule`.'
                                enum:
                                - DoNotSchedule
                                - ScheduleAnyway
                                type: string
                            required:
                            - topologyKey
                            type: object
                          maxItems: 8
                          type: array
                          x-kubernetes-list-map-keys:
                          - topologyKey
                          x-kubernetes-list-type: map
                      type: object
                    storage:
                      default:
                        size: 2Gi
                        type: PersistentVolume
                        whenDeleted: Retain
                      description: 'The disk of each cache: the fields of the resource''s own `storage`. The volumes of an entry that is taken out are always deleted. Default: a volume of 2Gi.'
                      properties:
                        size:
                          default: 2Gi
                          description: 'Size of each member''s disk, at least 256Mi. Volumes grow where their storage class allows it, and never shrink. Default: 2Gi.'
                          maxLength: 12
                          minimum: 0
                          pattern: ^[0-9]{1,9}([KMGT]i|[kMGT])?$
                          x-kubernetes-int-or-string: true
                          x-kubernetes-validations:
                          - message: '`storage.size` must be at least 256Mi'
                            rule: quantity(string(self)).compareTo(quantity('256Mi')) >= 0
                        storageClassName:
                          description: 'The storage class of the volumes. May not be changed. Default: the cluster''s.'
                          maxLength: 253
                          minLength: 1
                          type: string
                        type:
                          default: PersistentVolume
                          description: 'What kind of disk each member has. `PersistentVolume`: a volume that outlives its pod; a restarted member goes on where it was. `Ephemeral`: a disk that is deleted with its pod; a restarted member copies everything from the others. May not be changed. Default: `PersistentVolume`.'
                          enum:
                          - PersistentVolume
                          - Ephemeral
                          type: string
                        whenDeleted:
                          default: Retain
                          description: 'What happens to the volumes when the resource is deleted. `Retain`: they stay. `Delete`: they are deleted, too; `Ephemeral` disks need this value. The volume of a member that is scaled away is always deleted: it must not vote again. Default: `Retain`.'
                          enum:
                          - Retain
                          - Delete
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: '`storage.type` may not be changed'
                        rule: self.type == oldSelf.type
                      - message: '`storage.storageClassName` may not be changed'
                        rule: has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)
                      - message: '`storage.storageClassName` may not be set with type ''Ephemeral'''
                        rule: self.type != 'Ephemeral' || !has(self.storageClassName)
                      - message: '`storage.whenDeleted` must be ''Delete'' with type ''Ephemeral'''
                        rule: self.type != 'Ephemeral' || self.whenDeleted == 'Delete'
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: '`budget` must be smaller than `storage.size`: a cache''s disk also holds its log'
                    rule: '!has(self.budget) || quantity(string(self.budget)).compareTo(quantity(string(self.storage.size))) < 0'
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              drainSeconds:
                default: 5
                description: 'Seconds for which a stopping member lets running work go on after it has handed leadership over, 0 to 600. Default: 5.'
                format: int32
                maximum: 600
                minimum: 0
                type: integer
              durability:
                default: Strict
                description: 'When a write counts as stored. `Strict`: when a majority has synced it to disk; it survives power cuts. `Relaxed`: when a majority has written it, not synced; it survives killed processes. Default: `Strict`.'
                enum:
                - Strict
                - Relaxed
                type: string
              hibernate:
                default: false
                description: 'Whether the group hibernates: no pod runs and nobody is served, while every volume stays with its data. With false again, the group goes on where it was. Default: false.'
                type: boolean
              http:
                description: The same files over HTTP. Without it they are not.
                properties:
                  connectionsMax:
                    default: 4096
                    description: 'HTTP connections to a member at the same time. Further clients are answered with the status 503. From 1 to 1000000. Default: 4096.'
                    format: int32
                    maximum: 1000000
                    minimum: 1
                    type: integer
                  listDirectories:
                    default: false
                    description: 'Whether the address of a directory answers with a list of its files. Default: false.'
                    type: boolean
                  port:
                    description: 'Port of the Services. Default: 80, or 443 with `tls`.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    type: integer
                  tls:
                    description: 'The certificate, for HTTPS. Default: plain HTTP.'
                    properties:
                      secretRef:
                        description: A Secret with `tls.crt` and `tls.key`, which all members share; cert-manager writes such Secrets. Members follow changes without a restart.
                        properties:
                          name:
                            description: The object's name.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                    required:
                    - secretRef
                    type: object
                type: object
              ignoreCase:
                description: 'Whether a name that no file has also leads to a file whose name differs in letter case only. Default: false.'
                type: boolean
              image:
                description: 'The members'' image. Default: the agent image with which the operator was installed.'
                maxLength: 512
                minLength: 1
                pattern: ^[!-~]+$
                type: string
              imagePullPolicy:
                description: When nodes pull the image.
                enum:
                - Always
                - IfNotPresent
                - Never
                type: string
              imagePullSecrets:
                description: Secrets of this namespace with the credentials for the image's registry, at most 8.
                items:
                  description: The name of an object in the same namespace.
                  properties:
                    name:
                      description: The object's name.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              inheritedMetadata:
                description: Labels and annotations of all objects that the operator makes for the resource, except the members' pods, volumes, Secrets and EndpointSlices. Pods and the clients' Service can have more. A change replaces no pod.
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: Annotations, at most 64. Keys that begin with `quorate.dev/` are the operator's.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `inheritedMetadata.annotations` may not begin with 'quorate.dev/', which is the operator's, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels, at most 32. Keys that begin with `app.kubernetes.io/` or `quorate.dev/` are the operator's.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `inheritedMetadata.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are the operator's, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))
                type: object
              limits:
                default:
                  blockSizeMax: 65464
                  cacheBytesMax: 64Mi
                  contentBytesMax: 1Ti
                  filesMax: 100000
                  fragments: false
                  idleSecondsMax: 120
                  retransmissionsMax: 10
                  sessionsMax: 10000
                  sessionsPerClientMax: 1000
                  uploadBytesMax: 1Gi
                  windowSizeMax: 64
                description: Limits for transfers and files.
                properties:
                  blockSizeMax:
                    default: 65464
                    description: 'The largest `blksize` (RFC 2348) that is granted, in bytes. From 8 to 65464. Default: 65464.'
                    format: int32
                    maximum: 65464
                    minimum: 8
                    type: integer
                  cacheBytesMax:
                    default: 64Mi
                    description: 'How much file content each member keeps in memory, for all transfers together. Default: 64Mi.'
                    maxLength: 12
                    minimum: 0
                    pattern: ^[0-9]{1,9}([KMGT]i|[kMGT])?$
                    x-kubernetes-int-or-string: true
                  contentBytesMax:
                    default: 1Ti
                    description: 'How much disk all files together may take on each member. Default: 1Ti.'
                    maxLength: 12
                    minimum: 0
                    pattern: ^[0-9]{1,9}([KMGT]i|[kMGT])?$
                    x-kubernetes-int-or-string: true
                  filesMax:
                    default: 100000
                    description: 'Files that the group may hold. From 1 to 10000000. Default: 100000.'
                    format: int32
                    maximum: 10000000
                    minimum: 1
                    type: integer
                  fragments:
                    default: false
                    description: 'Whether blocks may be larger than what the network carries in one packet. They travel as IP fragments then, which some firmware puts together wrongly. Default: false.'
                    type: boolean
                  idleSecondsMax:
                    default: 120
                    description: 'Seconds without any packet from the client after which its transfer is given up. curl waits 72 s before it repeats anything. From 1 to 86400. Default: 120.'
                    format: int32
                    maximum: 86400
                    minimum: 1
                    type: integer
                  retransmissionsMax:
                    default: 10
                    description: 'How often a packet is sent again to a silent client, with growing pauses, before its transfer is given up. From 1 to 1000. Default: 10.'
                    format: int32
                    maximum: 1000
                    minimum: 1
                    type: integer
                  sessionsMax:
                    default: 10000
                    description: 'Transfers at the same time. Further requests are answered with an ERROR (code 0). From 1 to 1000000. Default: 10000.'
                    format: int32
                    maximum: 1000000
                    minimum: 1
                    type: integer
                  sessionsPerClientMax:
                    default: 1000
                    description: 'Transfers of one client address at the same time, at most `sessionsMax`. Further requests are answered with an ERROR (code 0). From 1 to 1000000. Default: 1000.'
                    format: int32
                    maximum: 1000000
                    minimum: 1
                    type: integer
                  uploadBytesMax:
                    default: 1Gi
                    description: 'Size of the largest file that a client may upload. With 0, only empty files are taken. Default: 1Gi.'
                    maxLength: 12
                    minimum: 0
                    pattern: ^[0-9]{1,9}([KMGT]i|[kMGT])?$
                    x-kubernetes-int-or-string: true
                  windowSizeMax:
                    default: 64
                    description: 'The largest `windowsize` (RFC 7440) that is granted, in blocks, but never more than 8192, or 32 for uploads. From 1 to 65535. Default: 64.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: '`limits.sessionsPerClientMax` may not be larger than `limits.sessionsMax`'
                  rule: self.sessionsPerClientMax <= self.sessionsMax
              logFormat:
                default: Json
                description: 'How log lines look. `Json`: one JSON object a line. `Text`: plain text for people. Default: `Json`.'
                enum:
                - Json
                - Text
                type: string
              logLevel:
                default: info
                description: 'Which log lines are written: `off`, `error`, `warn`, `info`, `debug` or `trace`, for all or by module (`info,tftp=debug`). Default: `info`.'
                maxLength: 256
                minLength: 1
                pattern: ^([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace)(,([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace))*$
                type: string
              mapFile:
                description: A file of rules as tftpd-hpa's `--map-file` takes it, in a ConfigMap. They come before those of `names`. Members follow its changes.
                properties:
                  key:
                    description: The key whose value is the file.
                    maxLength: 253
                    minLength: 1
                    type: string
                  name:
                    description: The ConfigMap's name.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - key
                - name
                type: object
              names:
                description: Rules for the names that clients ask for, at most 64. A name goes through them from the first to the last.
                items:
                  description: Changes names that clients ask for, refuses them, or limits the options that clients get. A name goes through the rules from the first to the last.
                  properties:
                    blockSizeMax:
                      description: 'The largest `blksize` (RFC 2348) that these clients get, in bytes, 8 to 65464. Default: `limits.blockSizeMax`.'
                      format: int32
                      maximum: 65464
                      minimum: 8
                      type: integer
                    from:
                      description: 'Networks of the clients that the rule is for, such as `192.0.2.0/24`, at most 16. Default: all clients.'
                      items:
                        maxLength: 64
                        minLength: 1
                        type: string
                      maxItems: 16
                      type: array
                      x-kubernetes-list-type: set
                      x-kubernetes-validations:
                      - message: each of `from` must be an address range like '192.0.2.0/24'
                        rule: self.all(range, isCIDR(range))
                    ignoredOptions:
                      description: 'TFTP options that are treated as if these clients had not sent them, such as `blksize`: for firmware that asks for an option and then cannot do it.'
                      items:
                        maxLength: 32
                        minLength: 1
                        type: string
                      maxItems: 8
                      type: array
                      x-kubernetes-list-type: set
                    pattern:
                      default: ''
                      description: 'A regular expression that is searched in the name, which has no leading slash and no backslashes. Default: fits all names.'
                      maxLength: 500
                      type: string
                    refuse:
                      description: Whether the client gets no file.
                      type: boolean
                    template:
                      description: 'Says that the file is a template, which is filled in for each client: docs/reference/tftp-templates.md describes how. Default: the file is sent as it is.'
                      properties:
                        tables:
                          description: 'JSON files of the group that the template may read, at most 8: `phones` is the content of `lab/phones.json`.'
                          items:
                            maxLength: 500
                            minLength: 1
                            type: string
                          maxItems: 8
                          type: array
                          x-kubernetes-list-type: set
                      type: object
                    to:
                      description: 'What takes the place of the part that the pattern matched, at most 16 of them: the first that leads to a file counts. `$1` and `${name}` stand for groups of the pattern, `$0` for the whole part, `${address}` for the client''s address. Default: the name stays.'
                      items:
                        maxLength: 500
                        type: string
                      maxItems: 16
                      minItems: 1
                      type: array
                      x-kubernetes-list-type: atomic
                    windowSizeMax:
                      description: 'The largest `windowsize` (RFC 7440) that these clients get, in blocks. Default: `limits.windowSizeMax`.'
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-type: atomic
              networkPolicy:
                description: 'Which sources may connect. Default: all to the client and admin ports, only the group''s own pods to the peer port.'
                properties:
                  adminFrom:
                    description: 'The same for the admin port, which has the metrics. The operator and backup pods are always admitted. Default: all sources.'
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                  clientsFrom:
                    description: 'Sources that may reach the client ports, at most 32: each is a `NetworkPolicyPeer` of Kubernetes. An empty list admits only the group''s own pods. Default: all sources.'
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                  enabled:
                    default: true
                    description: 'Whether the operator creates NetworkPolicies. With false it deletes its own, and yours decide. Default: true.'
                    type: boolean
                type: object
              pod:
                default: {}
                description: What the members' pods have besides what the operator gives them. A change replaces the pods one by one, as an upgrade does.
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: Annotations of the pods, at most 64, for service meshes, log collectors and the like. Keys that begin with `quorate.dev/` are the operator's.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `pod.annotations` may not begin with 'quorate.dev/', which is the operator's, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))
                  env:
                    description: Environment variables of the members, at most 32. The operator's own, such as `POD_NAME`, may not be among them.
                    items:
                      description: An environment variable.
                      properties:
                        name:
                          description: Name of the variable.
                          maxLength: 128
                          minLength: 1
                          pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                          type: string
                        value:
                          description: 'Its value. Default: nothing.'
                          maxLength: 4096
                          type: string
                        valueFrom:
                          description: 'Where the value comes from: an `EnvVarSource` of Kubernetes, such as `secretKeyRef`.'
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: '`value` and `valueFrom` may not both be set'
                        rule: '!has(self.value) || !has(self.valueFrom)'
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels of the pods, at most 32. Keys that begin with `app.kubernetes.io/` or `quorate.dev/` are the operator's.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `pod.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are the operator's, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))
                  securityContext:
                    description: The user and the groups that pods run as, and their seccomp profile.
                    properties:
                      runAsGroup:
                        description: 'The group id, 0 to 2147483647. Default: the number of `runAsUser`.'
                        format: int32
                        maximum: 2147483647
                        minimum: 0
                        type: integer
                      runAsUser:
                        description: 'The user id, which is also the group id of the members'' volumes, 1 to 2147483647. Default: 65532.'
                        format: int32
                        maximum: 2147483647
                        minimum: 1
                        type: integer
                      seccompProfile:
                        description: 'Which system calls are allowed. Default: those of the container runtime''s profile.'
                        properties:
                          localhostProfile:
                            description: 'With type `Localhost`: the file, below the kubelet''s directory for profiles.'
                            maxLength: 253
                            minLength: 1
                            type: string
                          type:
                            description: 'Where the profile comes from. `RuntimeDefault`: from the container runtime. `Localhost`: from a file on each node. `Unconfined`: there is none, which the `restricted` pod security standard does not allow.'
                            enum:
                            - RuntimeDefault
                            - Localhost
                            - Unconfined
                            type: string
                        required:
                        - type
                        type: object
                        x-kubernetes-validations:
                        - message: '`localhostProfile` must be set with type ''Localhost'', and may not be set otherwise'
                          rule: (self.type == 'Localhost') == has(self.localhostProfile)
                      supplementalGroups:
                        description: More group ids, at most 16, such as one that may read the files of a shared volume.
                        items:
                          format: int32
                          maximum: 2147483647
                          minimum: 0
                          type: integer
                        maxItems: 16
                        type: array
                        x-kubernetes-list-type: set
                    type: object
                  volumeMounts:
                    description: Where members find the files of `volumes`, which they only read; at most 16.
                    items:
                      description: Where members find the files of a volume. They only read them.
                      properties:
                        mountPath:
                          description: The directory below `/mnt` at which the volume is mounted.
                          maxLength: 253
                          pattern: ^/mnt(/[A-Za-z0-9_][-A-Za-z0-9_.]*)+$
                          type: string
                        name:
                          description: Name of one of `volumes`.
                          maxLength: 59
                          minLength: 1
                          type: string
                      required:
                      - mountPath
                      - name
                      type: object
                    maxItems: 16
                    type: array
                    x-kubernetes-list-map-keys:
                    - mountPath
                    x-kubernetes-list-type: map
                  volumes:
                    description: 'More volumes of the pods, at most 16: each is a `Volume` of Kubernetes, as in `pod.spec.volumes`.'
                    items:
                      properties:
                        name:
                          description: Name of the volume, unique in the pod. What it holds stands beside it, such as `configMap`.
                          maxLength: 59
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 16
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                type: object
                x-kubernetes-validations:
                - message: each of `pod.volumeMounts` must have the name of one of `pod.volumes`
                  rule: '!has(self.volumeMounts) || self.volumeMounts.all(mount, has(self.volumes) && self.volumes.exists(volume, volume.name == mount.name))'
              podDisruptionBudget:
                default:
                  maxUnavailable: 1
                description: How many members may be evicted at a time, for example while nodes are drained.
                properties:
                  maxUnavailable:
                    default: 1
                    description: 'How many members may be missing after an eviction, 0 to 7. With 0 none is evicted, and whoever drains a node has to delete the pod. With half of the members or more, evictions may stop the group. Default: 1.'
                    format: int32
                    maximum: 7
                    minimum: 0
                    type: integer
                type: object
              podMonitor:
                default: {}
                description: The PodMonitor by which Prometheus finds the members, where the Prometheus operator is installed.
                properties:
                  intervalSeconds:
                    description: 'Seconds between two scrapes of a member, 1 to 3600. Default: as the operator was installed, otherwise as Prometheus is set up.'
                    format: int32
                    maximum: 3600
                    minimum: 1
                    type: integer
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: 'Labels of the PodMonitor, at most 32, besides those that the operator was installed with. Many a Prometheus takes only PodMonitors with a certain label, such as `release: prometheus`.'
                    maxProperties: 32
                    type: object
                type: object
              replicas:
                default: 3
                description: 'Number of members: 1, 3, 5 or 7. A group of three goes on when one is lost, a group of five when two are. Default: 3.'
                format: int32
                maximum: 7
                minimum: 1
                type: integer
                x-kubernetes-validations:
                - message: '`replicas` must be odd: 1, 3, 5 or 7'
                  rule: self % 2 == 1
              resources:
                default: {}
                description: What each pod requests and may use. Without a request or a limit, 50m of `cpu` and 64Mi of `memory` are requested. A CPU limit throttles heartbeats and so causes elections; there is none by default.
                properties:
                  limits:
                    additionalProperties:
                      maxLength: 32
                      minimum: 0
                      pattern: ^[0-9]+(\.[0-9]{1,9})?([KMGTPE]i|[munkMGTPE])?$
                      x-kubernetes-int-or-string: true
                    description: 'What a pod may use at most, by resource: `cpu`, `memory`. Default: no limit.'
                    maxProperties: 16
                    type: object
                  requests:
                    additionalProperties:
                      maxLength: 32
                      minimum: 0
                      pattern: ^[0-9]+(\.[0-9]{1,9})?([KMGTPE]i|[munkMGTPE])?$
                      x-kubernetes-int-or-string: true
                    description: 'What the scheduler reserves for each pod, by resource: `cpu`, `memory`.'
                    maxProperties: 16
                    type: object
                type: object
              restoreFrom:
                description: The backup with which the new server begins. It is used once; later it may be removed, but neither added nor changed. Without it the server begins without files.
                properties:
                  archive:
                    description: 'With type `Archive`: which of the backups there. Default: the newest one of a group that has the same kind, name and namespace.'
                    properties:
                      backup:
                        description: 'The backup: its name in the archive, or that of a `QuorateBackup` of yours. Default: the newest one.'
                        maxLength: 300
                        minLength: 1
                        pattern: ^[-._A-Za-z0-9]+$
                        type: string
                      before:
                        description: 'The newest backup that was taken at this time or before, such as `2026-12-21T09:36:15Z`. Default: now.'
                        format: date-time
                        type: string
                      name:
                        description: 'Name of the group''s resource. Default: that of this one.'
                        maxLength: 40
                        minLength: 1
                        pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                        type: string
                      namespace:
                        description: 'Namespace of the group''s resource. Default: that of this one.'
                        maxLength: 63
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                    type: object
                  optional:
                    description: 'With type `Archive`: whether the group bootstraps empty if the archive has no backup, so that one manifest serves the first day and disaster recovery. An archive that cannot be read never counts as empty. Default: false.'
                    type: boolean
                  persistentVolumeClaim:
                    description: 'With type `PersistentVolumeClaim`: the backup''s file on a volume that every member can mount. It is mounted read-only.'
                    properties:
                      claimName:
                        description: Name of the PersistentVolumeClaim.
                        maxLength: 253
                        minLength: 1
                        type: string
                      path:
                        description: Path of the file on the volume, without a leading slash.
                        maxLength: 1000
                        minLength: 1
                        pattern: ^[^/\s.][^/\s]*(/[^/\s.][^/\s]*)*$
                        type: string
                    required:
                    - claimName
                    - path
                    type: object
                  secret:
                    description: 'With type `Secret`: the Secret that holds the backup. It has room for a megabyte at most.'
                    properties:
                      key:
                        default: backup
                        description: 'The key of the Secret under which the backup is stored. Default: `backup`.'
                        maxLength: 253
                        minLength: 1
                        pattern: ^[-._a-zA-Z0-9]+$
                        type: string
                      name:
                        description: The Secret's name.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  type:
                    description: 'Where the backup is. `Secret` or `PersistentVolumeClaim`: in such an object of this namespace. `Upload`: the group waits until `kubectl quorate restore NAME FILE` sends it. `Archive`: in the archive that `backup.archive` names.'
                    enum:
                    - Secret
                    - PersistentVolumeClaim
                    - Upload
                    - Archive
                    type: string
                required:
                - type
                type: object
                x-kubernetes-validations:
                - message: '`secret` must be set with type ''Secret'', and may not be set otherwise'
                  rule: (self.type == 'Secret') == has(self.secret)
                - message: '`persistentVolumeClaim` must be set with type ''PersistentVolumeClaim'', and may not be set otherwise'
                  rule: (self.type == 'PersistentVolumeClaim') == has(self.persistentVolumeClaim)
                - message: '`archive` may be set with type ''Archive'' only'
                  rule: self.type == 'Archive' || !has(self.archive)
                - message: '`optional` may be true with type ''Archive'' only'
                  rule: self.type == 'Archive' || !has(self.optional) || !self.optional
              scheduling:
                default:
                  spread: Required
                description: On which nodes pods may run, and how they are spread.
                properties:
                  affinity:
                    description: 'Which nodes and which other pods the pods prefer, need or avoid: an `Affinity` of Kubernetes, as in `pod.spec.affinity`.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  nodeSelector:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels that a node must have to run the pods, at most 32.
                    maxProperties: 32
                    type: object
                  priorityClassName:
                    description: Name of the pods' PriorityClass.
                    maxLength: 253
                    minLength: 1
                    type: string
                  schedulerName:
                    description: 'Name of the scheduler that finds nodes for the pods. Default: that of Kubernetes.'
                    maxLength: 253
                    minLength: 1
                    type: string
                  spread:
                    default: Required
                    description: 'How the pods are spread over nodes. `Required`: evenly; a pod waits until there is room on the right node. `Preferred`: evenly where there is room. Default: `Required`.'
                    enum:
                    - Required
                    - Preferred
                    type: string
                  tolerations:
                    description: Taints of nodes that the pods tolerate, at most 32.
                    items:
                      description: A taint that the pods tolerate.
                      properties:
                        effect:
                          description: What a taint does to pods that do not tolerate it.
                          enum:
                          - NoSchedule
                          - PreferNoSchedule
                          - NoExecute
                          type: string
                        key:
                          description: The taint's key. Without it every key fits; `operator` must be `Exists` then.
                          maxLength: 316
                          minLength: 1
                          type: string
                        operator:
                          default: Equal
                          description: 'How the taint''s value is compared. `Equal`: it must be `value`. `Exists`: it may be anything. Default: `Equal`.'
                          enum:
                          - Equal
                          - Exists
                          type: string
                        tolerationSeconds:
                          description: 'Seconds for which a pod stays on a node that gets the taint; only with effect `NoExecute`. Default: for ever.'
                          format: int32
                          maximum: 2147483647
                          minimum: 0
                          type: integer
                        value:
                          description: The taint's value, with operator `Equal`.
                          maxLength: 63
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: '`value` may not be set with operator ''Exists'''
                        rule: self.operator != 'Exists' || !has(self.value)
                      - message: '`key` must be set with operator ''Equal'''
                        rule: self.operator == 'Exists' || has(self.key)
                      - message: '`tolerationSeconds` may only be set with effect ''NoExecute'''
                        rule: '!has(self.tolerationSeconds) || (has(self.effect) && self.effect == ''NoExecute'')'
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                  topologySpreadConstraints:
                    description: How the pods are spread over racks, rooms or zones, at most 8 constraints. One for `kubernetes.io/hostname` replaces `spread`; one for `topology.kubernetes.io/zone` replaces the usual preference for different zones.
                    items:
                      description: How pods are spread over the values of one node label.
                      properties:
                        maxSkew:
                          default: 1
                          description: 'By how many pods two values of the label may differ, 1 to 7. Default: 1.'
                          format: int32
                          maximum: 7
                          minimum: 1
                          type: integer
                        topologyKey:
                          description: The node label whose values name the racks, rooms or zones.
                          maxLength: 317
                          minLength: 1
                          type: string
                        whenUnsatisfiable:
                          default: DoNotSchedule
                          description: 'What happens to a pod that fits nowhere under this constraint. `DoNotSchedule`: it waits. `ScheduleAnyway`: it runs elsewhere. Default: `DoNotSchedule`.'
                          enum:
                          - DoNotSchedule
                          - ScheduleAnyway
                          type: string
                      required:
                      - topologyKey
                      type: object
                    maxItems: 8
                    type: array
                    x-kubernetes-list-map-keys:
                    - topologyKey
                    x-kubernetes-list-type: map
                type: object
              service:
                default:
                  hostNetwork: false
                  type: ClusterIP
                description: The Service for clients.
                properties:
                  addresses:
                    description: 'Addresses that follow the leader, with `hostNetwork`: the leader''s node has them, and clients outside the cluster use them. Each stands with the length of its network''s prefix, `10.0.0.100/24`; IPv4 or IPv6, at most 8.'
                    items:
                      maxLength: 64
                      minLength: 1
                      type: string
                    maxItems: 8
                    type: array
                    x-kubernetes-list-type: set
                    x-kubernetes-validations:
                    - message: each of `service.addresses` must be an address with its prefix, such as '10.0.0.100/24'
                      rule: self.all(address, isCIDR(address))
                    - message: each of `service.addresses` must be one that a single node can have
                      rule: self.all(address, !isCIDR(address) || cidr(address).ip().isGlobalUnicast() || cidr(address).ip().isLinkLocalUnicast())
                  annotations:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: Annotations of the Service, at most 64, for load balancers and DNS. Keys that begin with `quorate.dev/` are the operator's.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `annotations` may not begin with 'quorate.dev/', which is the operator's, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))
                  externalTrafficPolicy:
                    description: What nodes do with traffic from outside the cluster. `Local` lets a download survive its leader for clients outside the cluster.
                    enum:
                    - Cluster
                    - Local
                    type: string
                  hostNetwork:
                    default: false
                    description: 'Pods use the network of their node, for clients that must see a node''s address. Each member then needs a node of its own, `scheduling.spread` must be `Required`, and the `restricted` pod security standard does not allow it. Default: false.'
                    type: boolean
                  interface:
                    description: 'The nodes'' interface for `addresses`. Default: the one that has another address in their network.'
                    maxLength: 15
                    minLength: 1
                    type: string
                  ipFamilies:
                    description: 'IP families of the Service''s addresses: `IPv4`, `IPv6` or both. The first one may not be changed. Default: the cluster''s first.'
                    items:
                      description: A family of IP addresses.
                      enum:
                      - IPv4
                      - IPv6
                      type: string
                    maxItems: 2
                    type: array
                    x-kubernetes-list-type: set
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels of the Service, at most 32. Keys that begin with `app.kubernetes.io/` or `quorate.dev/` are the operator's.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `service.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are the operator's, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))
                  loadBalancerClass:
                    description: 'The implementation of load balancers to use, with type `LoadBalancer`. May not be changed while that is the type. Default: the cluster''s.'
                    maxLength: 317
                    minLength: 1
                    type: string
                  loadBalancerSourceRanges:
                    description: 'Networks of the clients that the load balancer lets through, such as `192.0.2.0/24`, at most 64. Default: all clients.'
                    items:
                      maxLength: 64
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                    x-kubernetes-list-type: set
                    x-kubernetes-validations:
                    - message: each of `loadBalancerSourceRanges` must be an address range like '192.0.2.0/24'
                      rule: self.all(range, isCIDR(range))
                  nodePort:
                    description: 'The port of every node that leads to the Service, with type `NodePort` or `LoadBalancer`. Default: Kubernetes chooses one.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    type: integer
                  port:
                    description: 'The port that clients use, 1 to 65535. Default: the service''s own, such as 69 for TFTP, 2390 for a key-value store and 1511 for a hub.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    type: integer
                  type:
                    default: ClusterIP
                    description: 'Where clients can reach the Service. `ClusterIP`: inside the cluster. `NodePort`: also at a port of every node. `LoadBalancer`: also at the address of a load balancer. Default: `ClusterIP`.'
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                  virtualMac:
                    description: 'Each IPv4 address of `addresses` has a hardware address of its own, which moves with it. GRUB needs that to go on when a whole node is lost. Hosts of virtual machines may drop its packets. Default: false.'
                    type: boolean
                type: object
                x-kubernetes-validations:
                - message: '`nodePort` may only be set with type ''NodePort'' or ''LoadBalancer'''
                  rule: '!has(self.nodePort) || self.type != ''ClusterIP'''
                - message: '`externalTrafficPolicy` may only be set with type ''NodePort'' or ''LoadBalancer'''
                  rule: '!has(self.externalTrafficPolicy) || self.type != ''ClusterIP'''
                - message: '`loadBalancerClass` may only be set with type ''LoadBalancer'''
                  rule: '!has(self.loadBalancerClass) || self.type == ''LoadBalancer'''
                - message: '`loadBalancerSourceRanges` may only be set with type ''LoadBalancer'''
                  rule: '!has(self.loadBalancerSourceRanges) || self.type == ''LoadBalancer'''
                - message: '`loadBalancerClass` may not be changed while the type is ''LoadBalancer'''
                  rule: self.type != 'LoadBalancer' || oldSelf.type != 'LoadBalancer' || (has(self.loadBalancerClass) == has(oldSelf.loadBalancerClass) && (!has(self.loadBalancerClass) || self.loadBalancerClass == oldSelf.loadBalancerClass))
                - message: '`service.addresses` may only be set with `service.hostNetwork`: a pod''s own network does not have them'
                  rule: '!has(self.addresses) || self.hostNetwork'
                - message: '`service.addresses` may only be set with type ''ClusterIP'': clients outside the cluster use the addresses'
                  rule: '!has(self.addresses) || self.type == ''ClusterIP'''
                - message: '`service.interface` may only be set with `service.addresses`'
                  rule: '!has(self.interface) || has(self.addresses)'
                - message: '`service.virtualMac` may only be set with `service.addresses`'
                  rule: '!has(self.virtualMac) || !self.virtualMac || has(self.addresses)'
                - message: the first of `ipFamilies` may not be changed
                  rule: '!has(self.ipFamilies) || !has(oldSelf.ipFamilies) || self.ipFamilies[0] == oldSelf.ipFamilies[0]'
              sources:
                description: ConfigMaps, volumes and web servers from which the server takes files by itself, at most 16.
                items:
                  description: 'A source of files: the group''s files are kept the same as the source''s. A file that somebody put or uploaded is never touched, even if a source has one of the same name.'
                  properties:
                    configMap:
                      description: 'With type `ConfigMap`: each key of the ConfigMap is a file. The group follows its changes.'
                      properties:
                        name:
                          description: The ConfigMap's name.
                          maxLength: 253
                          minLength: 1
                          type: string
                        prefix:
                          default: ''
                          description: 'Put before each file''s name, without a slash at either end: `pxe` makes `pxe/NAME`. Default: nothing.'
                          maxLength: 200
                          pattern: ^([^/\s]+(/[^/\s]+)*)?$
                          type: string
                      required:
                      - name
                      type: object
                    directory:
                      description: 'With type `Directory`: the files below a directory at which `pod.volumeMounts` mounts a volume, such as an NFS share. The group follows their changes.'
                      properties:
                        path:
                          description: The directory, at or below the `mountPath` of one of `pod.volumeMounts`.
                          maxLength: 253
                          pattern: ^/mnt(/[A-Za-z0-9_][-A-Za-z0-9_.]*)+$
                          type: string
                        prefix:
                          default: ''
                          description: 'Put before each file''s name, without a slash at either end: `pxe` makes `pxe/NAME`. Default: nothing.'
                          maxLength: 200
                          pattern: ^([^/\s]+(/[^/\s]+)*)?$
                          type: string
                      required:
                      - path
                      type: object
                    http:
                      description: 'With type `Http`: one file from a web server.'
                      properties:
                        bytesMax:
                          default: 1Gi
                          description: 'Size of the largest file that is taken. Default: 1Gi.'
                          maxLength: 12
                          minimum: 0
                          pattern: ^[0-9]{1,9}([KMGT]i|[kMGT])?$
                          x-kubernetes-int-or-string: true
                        caConfigMapRef:
                          description: 'A ConfigMap with `ca.crt`: the CAs that may have signed the server''s certificate. Default: the public CAs of the members'' image.'
                          properties:
                            name:
                              description: The object's name.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                        path:
                          description: The name by which clients ask for the file, without a leading slash.
                          maxLength: 500
                          minLength: 1
                          pattern: ^[^/\s]+(/[^/\s]+)*$
                          type: string
                        sha256:
                          description: SHA-256 of the file's bytes, 64 hexadecimal digits. Other bytes are refused.
                          maxLength: 64
                          minLength: 64
                          pattern: ^[0-9a-fA-F]{64}$
                          type: string
                        url:
                          description: Address of the file, `http://` or `https://`.
                          maxLength: 2048
                          minLength: 8
                          pattern: ^https?://[!-~]+$
                          type: string
                      required:
                      - path
                      - sha256
                      - url
                      type: object
                    name:
                      description: 'Name of the source, unique and stable, because files remember it: 1 to 40 lowercase letters, digits or `-`.'
                      maxLength: 40
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    persistentVolumeClaim:
                      description: 'With type `PersistentVolumeClaim`: the files of a volume that every member can mount. It is mounted read-only, and the group follows its changes.'
                      properties:
                        claimName:
                          description: Name of the PersistentVolumeClaim.
                          maxLength: 253
                          minLength: 1
                          type: string
                        prefix:
                          default: ''
                          description: 'Put before each file''s name, without a slash at either end: `pxe` makes `pxe/NAME`. Default: nothing.'
                          maxLength: 200
                          pattern: ^([^/\s]+(/[^/\s]+)*)?$
                          type: string
                      required:
                      - claimName
                      type: object
                    type:
                      description: 'What the source is. `ConfigMap` or `PersistentVolumeClaim`: such an object of this namespace. `Directory`: files of one of `pod.volumes`. `Http`: a web server. Details are in the field of the same name.'
                      enum:
                      - ConfigMap
                      - PersistentVolumeClaim
                      - Directory
                      - Http
                      type: string
                  required:
                  - name
                  - type
                  type: object
                  x-kubernetes-validations:
                  - message: '`configMap` must be set with type ''ConfigMap'', and may not be set otherwise'
                    rule: (self.type == 'ConfigMap') == has(self.configMap)
                  - message: '`persistentVolumeClaim` must be set with type ''PersistentVolumeClaim'', and may not be set otherwise'
                    rule: (self.type == 'PersistentVolumeClaim') == has(self.persistentVolumeClaim)
                  - message: '`directory` must be set with type ''Directory'', and may not be set otherwise'
                    rule: (self.type == 'Directory') == has(self.directory)
                  - message: '`http` must be set with type ''Http'', and may not be set otherwise'
                    rule: (self.type == 'Http') == has(self.http)
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              storage:
                default:
                  size: 2Gi
                  type: PersistentVolume
                  whenDeleted: Retain
                description: Where members keep their log, snapshots and files.
                properties:
                  size:
                    default: 2Gi
                    description: 'Size of each member''s disk, at least 256Mi. Volumes grow where their storage class allows it, and never shrink. Default: 2Gi.'
                    maxLength: 12
                    minimum: 0
                    pattern: ^[0-9]{1,9}([KMGT]i|[kMGT])?$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: '`storage.size` must be at least 256Mi'
                      rule: quantity(string(self)).compareTo(quantity('256Mi')) >= 0
                  storageClassName:
                    description: 'The storage class of the volumes. May not be changed. Default: the cluster''s.'
                    maxLength: 253
                    minLength: 1
                    type: string
                  type:
                    default: PersistentVolume
                    description: 'What kind of disk each member has. `PersistentVolume`: a volume that outlives its pod; a restarted member goes on where it was. `Ephemeral`: a disk that is deleted with its pod; a restarted member copies everything from the others. May not be changed. Default: `PersistentVolume`.'
                    enum:
                    - PersistentVolume
                    - Ephemeral
                    type: string
                  whenDeleted:
                    default: Retain
                    description: 'What happens to the volumes when the resource is deleted. `Retain`: they stay. `Delete`: they are deleted, too; `Ephemeral` disks need this value. The volume of a member that is scaled away is always deleted: it must not vote again. Default: `Retain`.'
                    enum:
                    - Retain
                    - Delete
                    type: string
                type: object
                x-kubernetes-validations:
                - message: '`storage.type` may not be changed'
                  rule: self.type == oldSelf.type
                - message: '`storage.storageClassName` may not be changed'
                  rule: has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)
                - message: '`storage.storageClassName` may not be set with type ''Ephemeral'''
                  rule: self.type != 'Ephemeral' || !has(self.storageClassName)
                - message: '`storage.whenDeleted` must be ''Delete'' with type ''Ephemeral'''
                  rule: self.type != 'Ephemeral' || self.whenDeleted == 'Delete'
              timing:
                default: Lan
                description: 'How soon a lost leader is replaced. `Lan`, for members at one site: heartbeats every 30 ms, a new leader after about 0.3 s. `Edge`, for slow or lossy links between members: every 100 ms, after about 1 s. Default: `Lan`.'
                enum:
                - Lan
                - Edge
                type: string
              tls:
                default:
                  mode: Disabled
                description: Mutual TLS between members.
                properties:
                  mode:
                    default: Disabled
                    description: 'Where the members'' certificates come from. `Disabled`: there are none, members use plain TCP. `SelfIssued`: the operator issues and renews them. `Secret`: from `secretRef`. Default: `Disabled`.'
                    enum:
                    - Disabled
                    - SelfIssued
                    - Secret
                    type: string
                  secretRef:
                    description: 'With mode `Secret`: a Secret with `ca.crt`, `tls.crt` and `tls.key`, which all members share; cert-manager writes such Secrets. The certificate must carry the DNS name `<name>-members.<namespace>.svc`. Members follow changes without a restart.'
                    properties:
                      name:
                        description: The object's name.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                type: object
                x-kubernetes-validations:
                - message: '`tls.secretRef` must be set with mode ''Secret'', and may not be set otherwise'
                  rule: (self.mode == 'Secret') == has(self.secretRef)
              upgrade:
                default:
                  minReadySeconds: 0
                  progressDeadlineSeconds: 600
                  type: RollingUpdate
                description: 'How a new image or configuration reaches the members: one at a time, followers first, the leader last.'
                properties:
                  minReadySeconds:
                    default: 0
                    description: 'Seconds for which a restarted member must be ready and caught up before the next one follows, 0 to 3600. Default: 0.'
                    format: int32
                    maximum: 3600
                    minimum: 0
                    type: integer
                  progressDeadlineSeconds:
                    default: 600
                    description: 'Seconds without any progress after which the resource is reported as `Degraded`, 10 to 86400. Default: 600.'
                    format: int32
                    maximum: 86400
                    minimum: 10
                    type: integer
                  type:
                    default: RollingUpdate
                    description: 'Who replaces the pods. `RollingUpdate`: the operator. `OnDelete`: you do, by deleting them. Default: `RollingUpdate`.'
                    enum:
                    - RollingUpdate
                    - OnDelete
                    type: string
                type: object
              uploads:
                description: Which files clients may upload, at most 16 rules. Without any rule all uploads are refused.
                items:
                  description: Lets clients upload files. Of several rules that fit the file's name and the client's address, the one with the longest prefix counts.
                  properties:
                    from:
                      description: 'Networks of the clients that may upload, such as `192.0.2.0/24`, at most 16. Default: all clients. With `externalTrafficPolicy: Cluster`, clients outside the cluster have the address of a node.'
                      items:
                        maxLength: 64
                        minLength: 1
                        type: string
                      maxItems: 16
                      type: array
                      x-kubernetes-list-type: set
                      x-kubernetes-validations:
                      - message: each of `from` must be an address range like '192.0.2.0/24'
                        rule: self.all(range, isCIDR(range))
                    leaderOnly:
                      description: Whether only the leader has an upload until it is complete. That is faster, but an upload is lost with its leader.
                      type: boolean
                    overwrite:
                      default: false
                      description: 'Whether files may be replaced. Default: false.'
                      type: boolean
                    prefix:
                      default: ''
                      description: 'How the files'' names begin, without a leading slash, such as `backup/`. Default: all names.'
                      maxLength: 200
                      pattern: ^([^/\s]\S*)?$
                      type: string
                    writeOnly:
                      description: Whether no client can read or list the files with this prefix, and edge caches do not get them. Reading them needs the group's token.
                      type: boolean
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - prefix
                x-kubernetes-list-type: map
            type: object
            x-kubernetes-validations:
            - message: '`scheduling.spread` must be ''Required'' with `service.hostNetwork`: members on one node would want the same ports'
              rule: '!self.service.hostNetwork || self.scheduling.spread == ''Required'''
            - message: '`pod.securityContext.runAsUser` may not be set with `service.addresses`: such pods begin as root and go on as 65532'
              rule: '!has(self.service.addresses) || !has(self.pod.securityContext) || !has(self.pod.securityContext.runAsUser)'
            - message: '`storage.type` must be ''PersistentVolume'' with `hibernate`: other disks are lost with their pods'
              rule: '!self.hibernate || self.storage.type == ''PersistentVolume'''
            - message: '`replicas` may not fall while the group hibernates: members have to be awake to leave it'
              rule: '!oldSelf.hibernate || self.replicas >= oldSelf.replicas'
            - message: '`caches` need certificates, by which members know them: `tls.mode` must be ''SelfIssued'' or ''Secret'''
              rule: '!has(self.caches) || self.caches.size() == 0 || self.tls.mode != ''Disabled'''
            - message: '`restoreFrom` may be taken out, but not be added or changed unless it is `optional`: it is for a new group'
              rule: '!has(self.restoreFrom) || (has(self.restoreFrom.optional) && self.restoreFrom.optional) || (has(oldSelf.restoreFrom) && self.restoreFrom == oldSelf.restoreFrom)'
            - message: '`backup.archive` must say where the backup is, with type ''Archive'' of `restoreFrom`'
              rule: '!has(self.restoreFrom) || self.restoreFrom.type != ''Archive'' || has(self.backup)'
            - message: '`restoreFrom.type` must be ''Archive'': only there, backups have the files of a TftpCluster'
              rule: '!has(self.restoreFrom) || self.restoreFrom.type == ''Archive'''
            - message: the `directory.path` of each source must be in one of `pod.volumeMounts`
              rule: '!has(self.sources) || self.sources.all(source, !has(source.directory) || has(self.pod.volumeMounts) && self.pod.volumeMounts.exists(mount, (source.directory.path + ''/'').startsWith(mount.mountPath + ''/'')))'
          status:
            description: The group as the operator saw it last. All of it can be found out anew, except `initialization`, which is also kept in a Secret.
            properties:
              addresses:
                description: Addresses that the leader's node has for clients; none while there is no leader.
                items:
                  maxLength: 64
                  type: string
                maxItems: 8
                type: array
                x-kubernetes-list-type: set
              caches:
                description: The caches, an entry for each place; an AdcHub has none.
                items:
                  description: The caches at one place.
                  properties:
                    lacksBytes:
                      description: Bytes that they have yet to fetch, all together, rounded up to a power of two; none if members know of none.
                      format: int64
                      type: integer
                    name:
                      description: Name of the place, as the specification has it.
                      maxLength: 20
                      minLength: 1
                      type: string
                    readyReplicas:
                      description: Number of caches that serve.
                      format: int32
                      type: integer
                    replicas:
                      description: Number of caches that are wanted there.
                      format: int32
                      type: integer
                  required:
                  - name
                  - replicas
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              conditions:
                description: What holds for the group. `Ready` sums up the other conditions.
                items:
                  description: What is true of the resource, as of an observed generation.
                  properties:
                    lastTransitionTime:
                      description: When `status` last changed.
                      format: date-time
                      type: string
                    message:
                      description: What is the matter and what to do about it, in sentences.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: The generation of the specification that the condition speaks about.
                      format: int64
                      minimum: 0
                      type: integer
                    reason:
                      description: The cause of the last change, one word for programs.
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
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              image:
                description: The image that members are meant to run.
                maxLength: 512
                type: string
              initialization:
                description: The mark that the group was founded, or is about to be. A group is founded once.
                properties:
                  groupId:
                    description: The group's UUID.
                    maxLength: 64
                    minLength: 1
                    type: string
                  member:
                    description: The member that was asked to found the group, until the group is known to exist.
                    maxLength: 253
                    minLength: 1
                    type: string
                  state:
                    description: 'How far the founding is. `Asked`: a member was asked to found the group, or is about to be; whether it did is unknown. `Done`: the group exists.'
                    enum:
                    - Asked
                    - Done
                    type: string
                required:
                - groupId
                - state
                type: object
              lastBackupTrial:
                description: The newest test restore of a backup.
                properties:
                  backup:
                    description: The backup's name in the archive.
                    maxLength: 300
                    type: string
                  passed:
                    description: Whether a group was restored from the backup, and served.
                    type: boolean
                  time:
                    description: When the test ended.
                    format: date-time
                    type: string
                required:
                - backup
                - passed
                - time
                type: object
              leader:
                description: The member that leads; none while there is no leader.
                properties:
                  epoch:
                    description: Raft term and node id of the leader, such as `7.12`. A later leader has a greater epoch.
                    maxLength: 64
                    minLength: 1
                    type: string
                  name:
                    description: Name of the leader and of its pod.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - epoch
                - name
                type: object
              members:
                description: The members, in the order of their names.
                items:
                  description: A member of a group.
                  properties:
                    alarm:
                      description: What is wrong with the member and needs a person, in a sentence.
                      maxLength: 1024
                      type: string
                    lag:
                      description: Log entries by which the member is behind the leader, rounded up to a power of two; none up to 1000.
                      format: int64
                      type: integer
                    name:
                      description: Name of the member and of its pod.
                      maxLength: 253
                      minLength: 1
                      type: string
                    node:
                      description: The node on which the member's pod runs.
                      maxLength: 253
                      type: string
                    nodeId:
                      description: Raft node id of the member; none before it has joined. A member that lost its disk gets a new one.
                      format: int64
                      type: integer
                    ready:
                      description: Whether the member has joined and caught up.
                      type: boolean
                    role:
                      description: The role of a member in its group.
                      enum:
                      - Leader
                      - Follower
                      - Learner
                      - Candidate
                      type: string
                    state:
                      description: 'How the leader sees the member: `joining`, `up`, `leaving`, `suspected` (silent for longer than a living member should be) or `down` (silent for 5 seconds or longer). Later versions may add others.'
                      maxLength: 32
                      type: string
                    version:
                      description: The version that the member runs.
                      maxLength: 128
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              membersReady:
                description: 'Members that are ready, of those that are wanted: `2/3`.'
                maxLength: 16
                type: string
              observedGeneration:
                description: Generation of the specification that this status describes.
                format: int64
                type: integer
              readyReplicas:
                description: Number of members that have joined and caught up.
                format: int32
                type: integer
              replicas:
                description: Number of pods that exist.
                format: int32
                type: integer
              route:
                description: The pod that the Service leads to.
                maxLength: 253
                type: string
              selector:
                description: 'The label selector of the pods, as text: for `kubectl scale` and autoscalers.'
                maxLength: 1024
                type: string
              upgradeStep:
                description: What a running upgrade does right now.
                properties:
                  pod:
                    description: The pod that is replaced or waited for.
                    maxLength: 253
                    minLength: 1
                    type: string
                  reason:
                    description: What is done or waited for, in a sentence.
                    maxLength: 1024
                    type: string
                required:
                - pod
                - reason
                type: object
              version:
                description: The version that all members run; while they differ, the oldest.
                maxLength: 128
                type: string
            type: object
        required:
        - spec
        title: TftpCluster
        type: object
        x-kubernetes-validations:
        - message: 'the name may have at most 40 characters: names of pods and Services begin with it'
          rule: self.metadata.name.size() <= 40
        - message: 'the name must begin with a letter and have only lowercase letters, digits and ''-'': it names Services'
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: 'the name of an entry of `caches` and that of the resource may have at most 45 characters together: names of pods begin with both'
          rule: '!has(self.spec.caches) || self.spec.caches.all(cache, self.metadata.name.size() + cache.name.size() <= 45)'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
