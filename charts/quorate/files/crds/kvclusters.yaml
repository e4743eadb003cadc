# Written by `quorate-operator crds`. Do not edit: change api/src instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: kvclusters.quorate.dev
spec:
  group: quorate.dev
  names:
    categories:
    - quorate
    kind: KvCluster
    plural: kvclusters
    shortNames:
    - kvc
    singular: kvcluster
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
    - jsonPath: .status.endpoints[0].url
      name: Endpoint
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A highly available, linearizable key-value store with HTTP, gRPC and etcd APIs: acknowledged writes are on a majority of disks.'
        properties:
          spec:
            description: The desired state of a key-value store.
            properties:
              access:
                description: Whether a store admits clients without TLS and without a credential.
                enum:
                - Closed
                - Open
                type: string
              backup:
                description: Scheduled backups, and the archive for all backups of the group.
                properties:
                  adoptArchive:
                    description: 'Write backups even if the group''s folder in the archive holds backups of another group. The other group''s backups are never removed. Default: false.'
                    type: boolean
                  archive:
                    description: 'Where backups are stored. Groups may share a bucket or volume: each gets its own folder.'
                    properties:
                      encryption:
                        description: States that an archive has no key.
                        enum:
                        - None
                        type: string
                      encryptionSecretRef:
                        description: 'A Secret whose entry `key` encrypts the backups: at least 32 characters, for example from `openssl rand -hex 32`. The backups cannot be restored without this key. Required, unless `encryption` is `None`.'
                        properties:
                          key:
                            description: The entry's key, if it is not the usual one.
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
                      persistentVolumeClaim:
                        description: 'With type `PersistentVolumeClaim`: the volume.'
                        properties:
                          claimName:
                            description: Name of the PersistentVolumeClaim.
                            maxLength: 253
                            minLength: 1
                            type: string
                          path:
                            description: 'Path of a folder on the volume, without a leading slash. Default: the volume''s root.'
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
                            description: 'URL of the S3 server, such as `https://minio.example:9000`. Default: Amazon S3.'
                            maxLength: 500
                            minLength: 8
                            pattern: ^https?://[!-~]+$
                            type: string
                          prefix:
                            description: 'Key prefix of all objects, such as `backups/site-1`. Default: none.'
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
                            description: 'A Secret with the entries `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Optional entries: `AWS_SESSION_TOKEN`, and `ca.crt` with the CA of the server''s certificate. Omit the Secret, or only its keys, to use `webIdentity` or an identity that the cloud provider injects into the pod.'
                            properties:
                              name:
                                description: The object's name.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          webIdentity:
                            description: Assume an IAM role with a token of the group's ServiceAccount, instead of using stored keys.
                            properties:
                              audience:
                                default: sts.amazonaws.com
                                description: 'The audience of the token. Default: `sts.amazonaws.com`.'
                                maxLength: 253
                                minLength: 1
                                type: string
                              roleArn:
                                description: The role's ARN, such as `arn:aws:iam::123456789012:role/backups`. The role must trust the subject `system:serviceaccount:NAMESPACE:NAME`, where NAME is the resource's name.
                                maxLength: 2048
                                minLength: 1
                                pattern: ^[!-#%-~]+$
                                type: string
                              stsEndpoint:
                                description: 'URL of the Security Token Service (STS), for servers such as MinIO or Ceph. Default: Amazon''s STS in the bucket''s region.'
                                maxLength: 500
                                minLength: 8
                                pattern: ^https?://[!-#%-~]+$
                                type: string
                            required:
                            - roleArn
                            type: object
                        required:
                        - bucket
                        type: object
                      type:
                        description: '`S3`: a bucket of Amazon S3 or an S3-compatible server. `PersistentVolumeClaim`: a volume.'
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
                    - message: '`encryption: None` contradicts `encryptionSecretRef`'
                      rule: '!has(self.encryption) || !has(self.encryptionSecretRef)'
                  continuous:
                    description: 'Streams every change to the archive, for point-in-time recovery. `{}` turns it on. An archive on a volume must be `ReadWriteMany`. Default: off.'
                    properties:
                      keepDays:
                        description: 'For how many days every moment stays restorable, 1 to 35. Default: 7.'
                        format: int32
                        maximum: 35
                        minimum: 1
                        type: integer
                      lossSecondsMax:
                        default: 5
                        description: 'How many seconds of changes a disaster may lose (the RPO), 1 to 3600. Default: 5.'
                        format: int32
                        maximum: 3600
                        minimum: 1
                        type: integer
                    type: object
                  keep:
                    description: Retention of scheduled backups. Backups from a `QuorateBackup` that you created are never removed.
                    properties:
                      days:
                        description: 'Maximum age of a backup in days, 1 to 36500. Default: no limit.'
                        format: int32
                        maximum: 36500
                        minimum: 1
                        type: integer
                      last:
                        description: 'Number of backups to keep, 1 to 10000. Default: 30.'
                        format: int32
                        maximum: 10000
                        minimum: 1
                        type: integer
                    type: object
                  resources:
                    description: 'Resource requests and limits of the backup pod. Default: the same as a member.'
                    properties:
                      limits:
                        additionalProperties:
                          maxLength: 32
                          minimum: 0
                          pattern: ^[0-9]+(\.[0-9]{1,9})?([KMGTPE]i|[munkMGTPE])?$
                          x-kubernetes-int-or-string: true
                        description: 'Maximum resources that a pod may use: `cpu`, `memory`. Default: no limit, except on the memory of a store.'
                        maxProperties: 16
                        type: object
                        x-kubernetes-validations:
                        - message: 'the `memory` limit is under 1 MB, so no pod could start: write megabytes as `512Mi`'
                          rule: '!(''memory'' in self) || !string(self[''memory'']).matches(''^[1-9][0-9]{0,5}m?$'')'
                      requests:
                        additionalProperties:
                          maxLength: 32
                          minimum: 0
                          pattern: ^[0-9]+(\.[0-9]{1,9})?([KMGTPE]i|[munkMGTPE])?$
                          x-kubernetes-int-or-string: true
                        description: 'Resources that the scheduler reserves for each pod: `cpu`, `memory`. Write half a CPU as `500m` or `"0.5"`.'
                        maxProperties: 16
                        type: object
                    type: object
                  schedule:
                    description: 'Backup schedule in UTC: `@hourly`, `@daily`, `@weekly`, `@monthly`, `@yearly`, or cron''s minute, hour, day of the month, month and day of the week. The first backup is taken when the group is bootstrapped. Default: only on demand, by a `QuorateBackup`.'
                    maxLength: 100
                    minLength: 6
                    pattern: ^\s*((\S+\s+){4}\S+|@(hourly|daily|midnight|weekly|monthly|yearly|annually))\s*$
                    type: string
                    x-kubernetes-validations:
                    - message: '`backup.schedule` has a number that is too large: the fields are minute, hour, day, month and weekday'
                      rule: '!self.matches(''^ *([^ ]+ +){0}([^ ]*[,-])?([6-9][0-9]|[1-9][0-9][0-9])'') && !self.matches(''^ *([^ ]+ +){1}([^ ]*[,-])?(2[4-9]|[3-9][0-9]|[1-9][0-9][0-9])'') && !self.matches(''^ *([^ ]+ +){2}([^ ]*[,-])?(3[2-9]|[4-9][0-9]|[1-9][0-9][0-9])'') && !self.matches(''^ *([^ ]+ +){3}([^ ]*[,-])?(1[3-9]|[2-9][0-9]|[1-9][0-9][0-9])'') && !self.matches(''^ *([^ ]+ +){4}([^ ]*[,-])?([89]|[1-9][0-9]|[1-9][0-9][0-9])'')'
                  trialIntervalDays:
                    default: 7
                    description: 'Days between test restores of a scheduled backup, 0 to 365. 0 disables them. Default: 7.'
                    format: int32
                    maximum: 365
                    minimum: 0
                    type: integer
                required:
                - archive
                type: object
              caches:
                description: Edge caches, one entry per site, at most 32. They replicate the store's keys but are not members. With `consistent=false` they serve reads and queue offline writes, even while the WAN link to the members is down.
                items:
                  description: The edge caches at one site. Other settings, such as the image, are inherited from the members.
                  properties:
                    budget:
                      description: 'Maximum total size of a cache''s keys and values. Keys are cached in sort order up to this limit; requests for other keys go to the members. Default: the store''s quota. If it states none, at most the default quota for this cache''s volume.'
                      maxLength: 15
                      minimum: 0
                      pattern: ^[0-9]{1,9}((\.[0-9]{1,3})?([KMGT]i|[kMGT]))?$
                      x-kubernetes-int-or-string: true
                      x-kubernetes-validations:
                      - message: '`caches.budget` must be at least 1'
                        rule: quantity(string(self)).compareTo(quantity('1')) >= 0
                    name:
                      description: 'Unique name of the site: 1 to 20 lowercase letters, digits or `-`. For a resource `config`, the Service `config-cache-NAME` routes to the site''s caches.'
                      maxLength: 20
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    prefixes:
                      description: 'Key prefixes to cache, at most 64. Default: all keys.'
                      items:
                        maxLength: 500
                        minLength: 1
                        type: string
                      maxItems: 64
                      type: array
                      x-kubernetes-list-type: atomic
                    rate:
                      description: 'Rate limit for fetching from the members, in bytes per second, such as `256Ki`. Default: no limit.'
                      maxLength: 15
                      minimum: 0
                      pattern: ^[0-9]{1,9}((\.[0-9]{1,3})?([KMGT]i|[kMGT]))?$
                      x-kubernetes-int-or-string: true
                      x-kubernetes-validations:
                      - message: '`caches.rate` must be at least 1'
                        rule: quantity(string(self)).compareTo(quantity('1')) >= 0
                    replicas:
                      default: 1
                      description: 'Number of edge caches at the site, 1 to 32. Each fetches the keys independently. Default: 1.'
                      format: int32
                      maximum: 32
                      minimum: 1
                      type: integer
                    scheduling:
                      default:
                        spread: Required
                      description: Scheduling of the caches' pods, with the same fields as `spec.scheduling`.
                      properties:
                        affinity:
                          description: 'Node and pod affinity of the pods: a Kubernetes `Affinity`, as in `pod.spec.affinity`.'
                          properties:
                            nodeAffinity:
                              description: The nodes that the pods may run on.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            podAffinity:
                              description: The pods that these run beside.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            podAntiAffinity:
                              description: The pods that these avoid.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                          type: object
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
                          description: 'Name of the scheduler for the pods. Default: the Kubernetes default scheduler.'
                          maxLength: 253
                          minLength: 1
                          type: string
                        spread:
                          default: Required
                          description: 'How the pods are spread over nodes. `Required`: evenly; a pod stays pending until a suitable node has capacity. `Preferred`: evenly where capacity allows. Default: `Required`.'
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
                                description: The taint's key. If unset, every key matches, and `operator` must be `Exists`.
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
                                description: 'Seconds for which a pod stays on a node after it is tainted; only with effect `NoExecute`. Default: forever.'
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
                          description: How the pods are spread over racks, rooms or zones, at most 8 constraints. A constraint on `kubernetes.io/hostname` replaces `spread`. A constraint on `topology.kubernetes.io/zone` replaces the default preference for different zones.
                          items:
                            description: How pods are spread over the values of one node label.
                            properties:
                              maxSkew:
                                default: 1
                                description: 'Maximum difference in the number of pods between two values of the label, 1 to 7. Default: 1.'
                                format: int32
                                maximum: 7
                                minimum: 1
                                type: integer
                              minDomains:
                                description: 'With `DoNotSchedule`: while the label has fewer values than this, each takes at most `maxSkew` pods. 1 to 7. Default: 1.'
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
                                description: 'What happens to a pod that cannot satisfy this constraint. `DoNotSchedule`: it stays pending. `ScheduleAnyway`: it runs elsewhere. Default: `DoNotSchedule`.'
                                enum:
                                - DoNotSchedule
                                - ScheduleAnyway
                                type: string
                            required:
                            - topologyKey
                            type: object
                            x-kubernetes-validations:
                            - message: '`minDomains` may only be set with ''DoNotSchedule'''
                              rule: '!has(self.minDomains) || self.whenUnsatisfiable == ''DoNotSchedule'''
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
                      description: 'The disk of each cache, with the same fields as `spec.storage`. Removing an entry always deletes its volumes. Default: a volume of 2Gi.'
                      properties:
                        annotations:
                          additionalProperties:
                            maxLength: 4096
                            type: string
                          description: Annotations of the volume claims, at most 64, for backup and GitOps tools. The prefix `quorate.dev/` is reserved. A change also applies to existing claims, and restarts no pod.
                          maxProperties: 64
                          type: object
                          x-kubernetes-validations:
                          - message: keys of `storage.annotations` may not begin with 'quorate.dev/', which is reserved, and may have at most 317 characters
                            rule: self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))
                        labels:
                          additionalProperties:
                            maxLength: 63
                            type: string
                          description: Labels of the volume claims, at most 32. The prefixes `app.kubernetes.io/` and `quorate.dev/` are reserved. A change also applies to existing claims, and restarts no pod.
                          maxProperties: 32
                          type: object
                          x-kubernetes-validations:
                          - message: keys of `storage.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are reserved, and may have at most 317 characters
                            rule: self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))
                        size:
                          default: 2Gi
                          description: 'Size of each member''s disk, at least 256Mi. Volumes grow where their storage class allows it. A smaller size replaces the members one by one; the volumes of edge caches never shrink. Default: 2Gi.'
                          maxLength: 15
                          minimum: 0
                          pattern: ^[0-9]{1,9}((\.[0-9]{1,3})?([KMGT]i|[kMGT]))?$
                          x-kubernetes-int-or-string: true
                          x-kubernetes-validations:
                          - message: '`storage.size` must be at least 256Mi'
                            rule: quantity(string(self)).compareTo(quantity('256Mi')) >= 0
                        storageClassName:
                          description: 'The storage class of the volumes. A change replaces the members one by one; that of edge caches is immutable. Default: the cluster''s default class.'
                          maxLength: 253
                          minLength: 1
                          type: string
                        type:
                          default: PersistentVolume
                          description: 'Type of each member''s disk. `PersistentVolume`: a volume that outlives its pod; a restarted member resumes with its data. `Ephemeral`: a disk that is deleted with its pod; a restarted member copies everything from the others. Immutable. Default: `PersistentVolume`.'
                          enum:
                          - PersistentVolume
                          - Ephemeral
                          type: string
                        whenDeleted:
                          description: 'What happens to the volumes when the resource is deleted. `Retain`: they are kept. `Delete`: they are deleted too, as `Ephemeral` disks always are. The volume of a member that is removed by scaling down is always deleted, because it must not vote again. Default: `Retain`.'
                          enum:
                          - Retain
                          - Delete
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: '`storage.type` may not be changed'
                        rule: self.type == oldSelf.type
                      - message: '`storage.storageClassName` may not be set with type ''Ephemeral'''
                        rule: self.type != 'Ephemeral' || !has(self.storageClassName)
                      - message: '`storage.whenDeleted` must be ''Delete'' with type ''Ephemeral'''
                        rule: self.type != 'Ephemeral' || !has(self.whenDeleted) || self.whenDeleted == 'Delete'
                      - message: '`storage.storageClassName` of edge caches may not be changed'
                        rule: has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)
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
              clientTls:
                description: 'TLS for clients, instead of plain TCP. With `{}`, the operator issues the certificate. Default: `{}`, but plain TCP in an open store.'
                properties:
                  alternativeNames:
                    description: Further DNS names or IP addresses for the certificate that the operator issues, at most 16, such as those of a load balancer.
                    items:
                      maxLength: 253
                      minLength: 1
                      pattern: ^(\*\.)?[-.:A-Za-z0-9]+$
                      type: string
                    maxItems: 16
                    type: array
                    x-kubernetes-list-type: set
                  clientCaSecretRef:
                    description: 'A Secret with a CA bundle in `ca.crt`. Clients must present a certificate signed by one of these CAs (mTLS), as with etcd''s `--client-cert-auth`. The bundle may also hold the CAs'' revocation lists. Members reload it without a restart. Default: clients need no certificate.'
                    properties:
                      key:
                        description: The entry's key, if it is not the usual one.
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
                  secretRef:
                    description: 'A Secret with `tls.crt` and `tls.key`, shared by all members, as cert-manager writes it. Members reload it without a restart. Default: the operator issues and renews the certificate, in the Secret `NAME-server-tls`.'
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
              conflicts:
                description: Conflict policies by key prefix, at most 64. A policy decides what happens to a queued offline write if the quorum has changed the same key in the meantime. The longest matching prefix applies. Other keys use the policy `Arrival`.
                items:
                  description: The conflict policy for one key prefix.
                  properties:
                    policy:
                      description: 'What happens to the queued offline write. `Arrival`: it is applied when it arrives. `Base`: it is applied only if the key has not changed since the member accepted the write. `Latest`: the later write wins, by the members'' clocks. `KeepQuorum`: it is applied only if the quorum holds no value for the key.'
                      enum:
                      - Arrival
                      - Base
                      - Latest
                      - KeepQuorum
                      type: string
                    prefix:
                      description: Key prefix, at most 512 characters; empty for all keys. Prefixes must be unique.
                      maxLength: 512
                      type: string
                  required:
                  - policy
                  - prefix
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-type: atomic
                x-kubernetes-validations:
                - message: prefixes in `conflicts` must be unique
                  rule: self.all(one, self.exists_one(other, other.prefix == one.prefix))
              drainSeconds:
                default: 5
                description: 'Seconds for which a stopping member lets in-flight work finish after it has transferred leadership, from 0 to 600. Default: 5.'
                format: int32
                maximum: 600
                minimum: 0
                type: integer
              durability:
                default: Strict
                description: 'When a write is acknowledged. `Strict`: after a majority has fsynced it; it survives a power failure. `Relaxed`: after a majority has written it without fsync; it survives process crashes. Default: `Strict`.'
                enum:
                - Strict
                - Relaxed
                type: string
              hibernate:
                default: false
                description: 'Hibernate the group: stop all pods and keep every volume with its data. No clients are served. Set it back to false to resume. Default: false.'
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
                description: Labels and annotations for all objects that the operator creates for the resource, except the members' pods, volumes, Secrets and EndpointSlices. Use `pod` and `service` to set metadata on the pods and the client Service. Changing this field restarts no pod.
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: Annotations, at most 64. The prefix `quorate.dev/` is reserved.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `inheritedMetadata.annotations` may not begin with 'quorate.dev/', which is reserved, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels, at most 32. The prefixes `app.kubernetes.io/` and `quorate.dev/` are reserved.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `inheritedMetadata.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are reserved, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))
                type: object
              limits:
                default:
                  connectionsMax: 10000
                  historyBytesMax: '0'
                  historySeconds: 3600
                  progressNotifySeconds: 1
                  transactionOpsMax: 128
                  unknownAfterSeconds: 30
                  valueBytesMax: 1536Ki
                description: Limits for values, clients and storage.
                properties:
                  advertisedClientUrl:
                    description: Each member's URL in etcd's `member list`, such as `https://{name}.example.com:2379`. `{name}` is the member's name, and `{host}` and `{port}` are those of its own client port. Like etcd's `--advertise-client-urls`.
                    maxLength: 256
                    pattern: ^https?://
                    type: string
                  allowedClientHostnames:
                    description: Host names or IP addresses, at most 64. If there are any, a client's certificate must be valid for one of them. Requires mTLS, and applies to new requests. Like etcd's `--client-cert-allowed-hostname`.
                    items:
                      maxLength: 253
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                    x-kubernetes-list-type: set
                  connectionsMax:
                    default: 10000
                    description: 'Maximum concurrent client connections per member, counting the leader''s port and the member''s own port together. Further clients get status 503 after a second. From 1 to 1000000. Default: 10000.'
                    format: int32
                    maximum: 1000000
                    minimum: 1
                    type: integer
                  corsOrigins:
                    description: Origins of web pages that may call etcd's JSON gateway, such as `https://app.example.com`, or `*` for all; at most 32. Like etcd's `--cors`.
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: set
                  historyBytesMax:
                    default: '0'
                    description: 'Space for old revisions, in addition to the quota. Beyond it, the oldest are compacted whatever their age. 0 means a quarter of a stated `storageBytesMax`, or else 64Mi, and less where memory is short. Capped at 8Gi. Deleted values do not count. Default: 0.'
                    maxLength: 15
                    minimum: 0
                    pattern: ^[0-9]{1,9}((\.[0-9]{1,3})?([KMGT]i|[kMGT]))?$
                    x-kubernetes-int-or-string: true
                  historySeconds:
                    default: 3600
                    description: 'Seconds for which old revisions stay readable and watchable; 0 until a client compacts them. Like etcd''s `--auto-compaction-retention`. From 0 to 31536000. Default: 3600.'
                    format: int32
                    maximum: 31536000
                    minimum: 0
                    type: integer
                  progressNotifySeconds:
                    default: 1
                    description: 'Seconds between progress notifications on an idle etcd watch that asks for them. From 1 to 86400. Default: 1.'
                    format: int32
                    maximum: 86400
                    minimum: 1
                    type: integer
                  storageBytesMax:
                    description: Storage quota for all keys, values and journals together. Writes that would exceed it are refused. Capped at 64Gi. Without it, a fifth of the volume, from 256Mi to 2Gi.
                    maxLength: 15
                    minimum: 0
                    pattern: ^[0-9]{1,9}((\.[0-9]{1,3})?([KMGT]i|[kMGT]))?$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: '`limits.storageBytesMax` must be at least 1'
                      rule: quantity(string(self)).compareTo(quantity('1')) >= 0
                  transactionOpsMax:
                    default: 128
                    description: 'Maximum number of comparisons, and of operations in each branch, of a transaction in etcd''s API. Like etcd''s `--max-txn-ops`. From 1 to 10000. Default: 128.'
                    format: int32
                    maximum: 10000
                    minimum: 1
                    type: integer
                  unknownAfterSeconds:
                    default: 30
                    description: 'Seconds that a request with an uncertain outcome waits beyond its timeout before it fails with `unknown`. From 0 to 3600. Default: 30.'
                    format: int32
                    maximum: 3600
                    minimum: 0
                    type: integer
                  userTokenSeconds:
                    description: Seconds for which a user's token is valid after the login; at least 1. Without it, a token is valid until the password changes. Like the `ttl` of etcd's `--auth-token jwt`.
                    format: int32
                    maximum: 2147483647
                    minimum: 1
                    type: integer
                  valueBytesMax:
                    default: 1536Ki
                    description: 'Maximum size of a value, and of a key in etcd''s API. Like etcd''s `--max-request-bytes`. From 1 to 10Mi. Default: 1536Ki.'
                    maxLength: 15
                    minimum: 0
                    pattern: ^[0-9]{1,9}((\.[0-9]{1,3})?([KMGT]i|[kMGT]))?$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: '`limits.valueBytesMax` must be from 1 to 10Mi'
                      rule: quantity(string(self)).compareTo(quantity('1')) >= 0 && quantity(string(self)).compareTo(quantity('10Mi')) <= 0
                type: object
              logFormat:
                default: Json
                description: 'Log format. `Json`: one JSON object per line. `Text`: human-readable text. Default: `Json`.'
                enum:
                - Json
                - Text
                type: string
              logLevel:
                default: info
                description: 'Log filter: `off`, `error`, `warn`, `info`, `debug` or `trace`, globally or by module (`info,tftp=debug`). Default: `info`.'
                maxLength: 256
                minLength: 1
                pattern: ^([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace)(,([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace))*$
                type: string
              networkPolicy:
                description: The NetworkPolicy for the group's pods. By default, any source may reach the client and admin ports, but only the group's own pods may reach the peer port.
                properties:
                  adminFrom:
                    description: 'Sources that may reach the admin port, which serves the metrics, in the format of `clientsFrom`. The operator and backup pods are always admitted. Default: all sources.'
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
                    description: 'Whether the operator creates NetworkPolicies. If false, it deletes those that it created, and only yours apply. Default: true.'
                    type: boolean
                type: object
              pod:
                default: {}
                description: Additional settings for the members' pods. A change triggers a rolling update.
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: Annotations of the pods, at most 64, for service meshes, log collectors and the like. The prefix `quorate.dev/` is reserved.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `pod.annotations` may not begin with 'quorate.dev/', which is reserved, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))
                  env:
                    description: Environment variables of the members, at most 32. Names that the operator sets, such as `POD_NAME`, are reserved.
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
                          description: 'Value of the variable. Default: empty.'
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
                    description: Labels of the pods, at most 32. The prefixes `app.kubernetes.io/` and `quorate.dev/` are reserved.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `pod.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are reserved, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))
                  securityContext:
                    description: The user and the groups that pods run as, and their seccomp profile.
                    properties:
                      fsGroup:
                        description: 'The GID that owns the members'' volumes, 0 to 2147483647. Default: the value of `runAsUser`.'
                        format: int32
                        maximum: 2147483647
                        minimum: 0
                        type: integer
                      runAsGroup:
                        description: 'The GID, 0 to 2147483647. Default: the value of `runAsUser`.'
                        format: int32
                        maximum: 2147483647
                        minimum: 0
                        type: integer
                      runAsUser:
                        description: 'The UID, 1 to 2147483647. Default: 65532.'
                        format: int32
                        maximum: 2147483647
                        minimum: 1
                        type: integer
                      seccompProfile:
                        description: 'The seccomp profile. Default: the container runtime''s profile.'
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
                        description: Supplemental GIDs, at most 16, for example to read the files of a shared volume.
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
                    description: Read-only mounts of `volumes` in the members' container, at most 16.
                    items:
                      description: A read-only mount of a volume in the members' container.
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
                        subPath:
                          description: 'The file or directory of the volume to mount, without a leading slash. Kubernetes does not update such a mount when a ConfigMap or Secret changes. Default: the whole volume.'
                          maxLength: 253
                          minLength: 1
                          pattern: ^\.?[^/.][^/]*(/\.?[^/.][^/]*)*/?$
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
                    description: Additional volumes of the pods, at most 16. Each is a Kubernetes `Volume`, as in `pod.spec.volumes`.
                    items:
                      properties:
                        name:
                          description: Name of the volume, unique in the pod. The volume source, such as `configMap`, is a sibling field.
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
                    description: 'How many members may be unavailable after an eviction, 0 to 7. With 0, no member is ever evicted: to drain a node, delete its pod by hand. The operator lowers the value as far as the quorum needs. Default: 1.'
                    format: int32
                    maximum: 7
                    minimum: 0
                    type: integer
                type: object
              podMonitor:
                default: {}
                description: The PodMonitor for the members, created if the Prometheus operator is installed.
                properties:
                  intervalSeconds:
                    description: 'Scrape interval in seconds, 1 to 3600. Default: the operator''s setting, or else that of Prometheus.'
                    format: int32
                    maximum: 3600
                    minimum: 1
                    type: integer
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: 'Labels of the PodMonitor, at most 32, in addition to those in the operator''s settings. Prometheus often selects PodMonitors by a label such as `release: prometheus`.'
                    maxProperties: 32
                    type: object
                type: object
              preferredLeaderZone:
                description: 'The zone in which the leader should run: a value of the node label `topology.kubernetes.io/zone`. While the group is healthy, the operator transfers leadership to a member there. Default: any zone.'
                maxLength: 63
                minLength: 1
                type: string
              replaceLostAfterSeconds:
                default: 1800
                description: 'Seconds after which the operator replaces a member whose node or volume is gone, and a boot server''s edge cache whose node is deleted, 0 to 604800. 0 leaves that to you. Default: 1800.'
                format: int32
                maximum: 604800
                minimum: 0
                type: integer
              replicas:
                default: 3
                description: 'Number of members: 1, 3, 5 or 7. A group of three tolerates the loss of one member, a group of five the loss of two. Default: 3.'
                format: int32
                maximum: 7
                minimum: 1
                type: integer
                x-kubernetes-validations:
                - message: '`replicas` must be odd: 1, 3, 5 or 7'
                  rule: self % 2 == 1
              resources:
                default: {}
                description: Resource requests and limits of each pod. Without a request or a limit, 50m of `cpu` and 64Mi of `memory` are requested. The request and the limit of a store follow from its quota instead. A CPU limit throttles heartbeats and so causes elections; there is none by default.
                properties:
                  limits:
                    additionalProperties:
                      maxLength: 32
                      minimum: 0
                      pattern: ^[0-9]+(\.[0-9]{1,9})?([KMGTPE]i|[munkMGTPE])?$
                      x-kubernetes-int-or-string: true
                    description: 'Maximum resources that a pod may use: `cpu`, `memory`. Default: no limit, except on the memory of a store.'
                    maxProperties: 16
                    type: object
                    x-kubernetes-validations:
                    - message: 'the `memory` limit is under 1 MB, so no pod could start: write megabytes as `512Mi`'
                      rule: '!(''memory'' in self) || !string(self[''memory'']).matches(''^[1-9][0-9]{0,5}m?$'')'
                  requests:
                    additionalProperties:
                      maxLength: 32
                      minimum: 0
                      pattern: ^[0-9]+(\.[0-9]{1,9})?([KMGTPE]i|[munkMGTPE])?$
                      x-kubernetes-int-or-string: true
                    description: 'Resources that the scheduler reserves for each pod: `cpu`, `memory`. Write half a CPU as `500m` or `"0.5"`.'
                    maxProperties: 16
                    type: object
                type: object
              restoreFrom:
                description: The backup to restore the new store from, as written by `kubectl quorate backup`. It is used once, at bootstrap; later it may be removed, but not added or changed. If unset, the store starts empty.
                properties:
                  archive:
                    description: 'With type `Archive`: selects the backup. Default: the newest backup of a group with the same kind, name and namespace.'
                    properties:
                      backup:
                        description: 'The backup''s name in the archive, or the name of a `QuorateBackup` that you created. Default: the newest backup.'
                        maxLength: 300
                        minLength: 1
                        pattern: ^[-._A-Za-z0-9]+$
                        type: string
                      before:
                        description: 'Selects the newest backup taken at or before this time, such as `2026-12-21T09:36:15Z`. Default: now.'
                        format: date-time
                        type: string
                      name:
                        description: 'Name of the resource that was backed up. Default: this resource''s name.'
                        maxLength: 40
                        minLength: 1
                        pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                        type: string
                      namespace:
                        description: 'Namespace of the resource that was backed up. Default: this resource''s namespace.'
                        maxLength: 63
                        minLength: 1
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                    type: object
                  credentialsOfMoment:
                    description: 'With type `Archive`: take the users, passwords and bans of the restored moment. Default: false, which takes the latest ones in the archive.'
                    type: boolean
                  optional:
                    description: 'With type `Archive`: bootstrap an empty group if the archive has no backup, so that one manifest serves both the first deployment and disaster recovery. An unreadable archive never counts as empty. Default: false.'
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
                    description: 'With type `Secret`: the Secret that holds the backup. A Secret is limited to 1 MiB.'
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
                  skipFiles:
                    description: 'With type `Archive`: the paths of a boot server''s files to leave out, because the archive has lost them.'
                    items:
                      maxLength: 512
                      minLength: 1
                      type: string
                    maxItems: 100
                    type: array
                    x-kubernetes-list-type: atomic
                  to:
                    description: 'With type `Archive` and continuous backup: the moment to restore. It is a time such as `2026-12-21T09:36:15Z`, `index:N`, or a store''s `revision:N`. Default: the last archived change.'
                    maxLength: 40
                    minLength: 1
                    type: string
                    x-kubernetes-validations:
                    - message: '`to` must be a time such as 2026-12-21T09:36:15Z, or index:N, revision:N or latest'
                      rule: self.matches(r'^(latest|(index|revision):[0-9]{1,19}|[0-9]{4}(-[0-9]{2}){2}T[0-9]{2}(:[0-9]{2}){2}(\.[0-9]{1,9})?(Z|[-+][0-9]{2}:[0-9]{2}))$')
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
                - message: '`to` may be set with type ''Archive'' only, and not with `archive.before`'
                  rule: '!has(self.to) || self.type == ''Archive'' && !(has(self.archive) && has(self.archive.before))'
              scheduling:
                default:
                  spread: Required
                description: On which nodes pods may run, and how they are spread.
                properties:
                  affinity:
                    description: 'Node and pod affinity of the pods: a Kubernetes `Affinity`, as in `pod.spec.affinity`.'
                    properties:
                      nodeAffinity:
                        description: The nodes that the pods may run on.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      podAffinity:
                        description: The pods that these run beside.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      podAntiAffinity:
                        description: The pods that these avoid.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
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
                    description: 'Name of the scheduler for the pods. Default: the Kubernetes default scheduler.'
                    maxLength: 253
                    minLength: 1
                    type: string
                  spread:
                    default: Required
                    description: 'How the pods are spread over nodes. `Required`: evenly; a pod stays pending until a suitable node has capacity. `Preferred`: evenly where capacity allows. Default: `Required`.'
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
                          description: The taint's key. If unset, every key matches, and `operator` must be `Exists`.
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
                          description: 'Seconds for which a pod stays on a node after it is tainted; only with effect `NoExecute`. Default: forever.'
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
                    description: How the pods are spread over racks, rooms or zones, at most 8 constraints. A constraint on `kubernetes.io/hostname` replaces `spread`. A constraint on `topology.kubernetes.io/zone` replaces the default preference for different zones.
                    items:
                      description: How pods are spread over the values of one node label.
                      properties:
                        maxSkew:
                          default: 1
                          description: 'Maximum difference in the number of pods between two values of the label, 1 to 7. Default: 1.'
                          format: int32
                          maximum: 7
                          minimum: 1
                          type: integer
                        minDomains:
                          description: 'With `DoNotSchedule`: while the label has fewer values than this, each takes at most `maxSkew` pods. 1 to 7. Default: 1.'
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
                          description: 'What happens to a pod that cannot satisfy this constraint. `DoNotSchedule`: it stays pending. `ScheduleAnyway`: it runs elsewhere. Default: `DoNotSchedule`.'
                          enum:
                          - DoNotSchedule
                          - ScheduleAnyway
                          type: string
                      required:
                      - topologyKey
                      type: object
                      x-kubernetes-validations:
                      - message: '`minDomains` may only be set with ''DoNotSchedule'''
                        rule: '!has(self.minDomains) || self.whenUnsatisfiable == ''DoNotSchedule'''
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
                    description: Virtual IPs (VIPs) for clients outside the cluster, in CIDR notation such as `10.0.0.100/24`; IPv4 or IPv6, at most 8. They are assigned to the leader's node and move on failover. Requires `hostNetwork`.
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
                    - message: each of `service.addresses` must be a unicast address
                      rule: self.all(address, !isCIDR(address) || cidr(address).ip().isGlobalUnicast() || cidr(address).ip().isLinkLocalUnicast())
                  annotations:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: Annotations of the Service, at most 64, for load balancers and DNS. The prefix `quorate.dev/` is reserved.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `annotations` may not begin with 'quorate.dev/', which is reserved, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))
                  externalTrafficPolicy:
                    description: How nodes route external traffic. With `Local`, the downloads of external clients survive a failover.
                    enum:
                    - Cluster
                    - Local
                    type: string
                  hostNetwork:
                    default: false
                    description: 'Run the pods in their node''s network, for clients that must see a node''s address. Each member then needs a node of its own, so `scheduling.spread` must be `Required`. The `restricted` pod security standard does not allow host networking. Default: false.'
                    type: boolean
                  interface:
                    description: 'The nodes'' network interface for the virtual IPs. Default: the interface that already has an address in their subnet.'
                    maxLength: 15
                    minLength: 1
                    type: string
                  ipFamilies:
                    description: 'IP families of the Service: `IPv4`, `IPv6` or both. The first one is immutable. Default: the cluster''s primary family.'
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
                    description: Labels of the Service, at most 32. The prefixes `app.kubernetes.io/` and `quorate.dev/` are reserved.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `service.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are reserved, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))
                  loadBalancerClass:
                    description: 'The load balancer implementation, with type `LoadBalancer`. Immutable while the type is `LoadBalancer`. Default: the cluster''s default.'
                    maxLength: 317
                    minLength: 1
                    type: string
                  loadBalancerSourceRanges:
                    description: 'Client CIDRs that the load balancer admits, such as `192.0.2.0/24`, at most 64. Default: all clients.'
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
                    description: 'The Service''s port on every node, with type `NodePort` or `LoadBalancer`. Default: Kubernetes chooses one.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    type: integer
                  port:
                    description: 'The port that clients use, 1 to 65535. Default: 69 for TFTP, 2390 for a key-value store and 1511 for a hub.'
                    format: int32
                    maximum: 65535
                    minimum: 1
                    type: integer
                  portOffset:
                    description: 'A number that is added to the ports on which the pods listen, so that groups with `hostNetwork` can share nodes: with 10, the peer port is 7410 and the admin port 9410. The client ports of Services and virtual IPs stay the same. A multiple of 10, from 0 to 500. Immutable. Default: 0.'
                    format: int32
                    maximum: 500
                    minimum: 0
                    type: integer
                    x-kubernetes-validations:
                    - message: '`service.portOffset` must be a multiple of 10'
                      rule: self % 10 == 0
                  type:
                    default: ClusterIP
                    description: 'Where clients can reach the Service. `ClusterIP`: inside the cluster. `NodePort`: also at a port of every node. `LoadBalancer`: also at the address of a load balancer. Default: `ClusterIP`.'
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                  virtualMac:
                    description: 'Give each virtual IPv4 address its own MAC address, which moves with it on failover. The GRUB boot loader needs this to continue a download when a whole node fails. Hypervisors may drop frames from such extra MAC addresses. Default: false.'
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
                - message: '`service.addresses` may only be set with `service.hostNetwork`: virtual IPs are assigned to the node, not to the pod network'
                  rule: '!has(self.addresses) || self.hostNetwork'
                - message: '`service.addresses` may only be set with type ''ClusterIP'': clients outside the cluster use the virtual IPs'
                  rule: '!has(self.addresses) || self.type == ''ClusterIP'''
                - message: '`service.interface` may only be set with `service.addresses`'
                  rule: '!has(self.interface) || has(self.addresses)'
                - message: '`service.virtualMac` may only be set with `service.addresses`'
                  rule: '!has(self.virtualMac) || !self.virtualMac || has(self.addresses)'
                - message: '`service.portOffset` may not be changed'
                  rule: '(has(self.portOffset) ? self.portOffset : 0) == (has(oldSelf.portOffset) ? oldSelf.portOffset : 0)'
                - message: the first of `ipFamilies` may not be changed
                  rule: '!has(self.ipFamilies) || !has(oldSelf.ipFamilies) || self.ipFamilies[0] == oldSelf.ipFamilies[0]'
              storage:
                default:
                  size: 2Gi
                  type: PersistentVolume
                  whenDeleted: Retain
                description: Where members keep their log, snapshots and files.
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: Annotations of the volume claims, at most 64, for backup and GitOps tools. The prefix `quorate.dev/` is reserved. A change also applies to existing claims, and restarts no pod.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `storage.annotations` may not begin with 'quorate.dev/', which is reserved, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels of the volume claims, at most 32. The prefixes `app.kubernetes.io/` and `quorate.dev/` are reserved. A change also applies to existing claims, and restarts no pod.
                    maxProperties: 32
                    type: object
                    x-kubernetes-validations:
                    - message: keys of `storage.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are reserved, and may have at most 317 characters
                      rule: self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))
                  size:
                    default: 2Gi
                    description: 'Size of each member''s disk, at least 256Mi. Volumes grow where their storage class allows it. A smaller size replaces the members one by one; the volumes of edge caches never shrink. Default: 2Gi.'
                    maxLength: 15
                    minimum: 0
                    pattern: ^[0-9]{1,9}((\.[0-9]{1,3})?([KMGT]i|[kMGT]))?$
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: '`storage.size` must be at least 256Mi'
                      rule: quantity(string(self)).compareTo(quantity('256Mi')) >= 0
                  storageClassName:
                    description: 'The storage class of the volumes. A change replaces the members one by one; that of edge caches is immutable. Default: the cluster''s default class.'
                    maxLength: 253
                    minLength: 1
                    type: string
                  type:
                    default: PersistentVolume
                    description: 'Type of each member''s disk. `PersistentVolume`: a volume that outlives its pod; a restarted member resumes with its data. `Ephemeral`: a disk that is deleted with its pod; a restarted member copies everything from the others. Immutable. Default: `PersistentVolume`.'
                    enum:
                    - PersistentVolume
                    - Ephemeral
                    type: string
                  whenDeleted:
                    description: 'What happens to the volumes when the resource is deleted. `Retain`: they are kept. `Delete`: they are deleted too, as `Ephemeral` disks always are. The volume of a member that is removed by scaling down is always deleted, because it must not vote again. Default: `Retain`.'
                    enum:
                    - Retain
                    - Delete
                    type: string
                type: object
                x-kubernetes-validations:
                - message: '`storage.type` may not be changed'
                  rule: self.type == oldSelf.type
                - message: '`storage.storageClassName` may not be set with type ''Ephemeral'''
                  rule: self.type != 'Ephemeral' || !has(self.storageClassName)
                - message: '`storage.whenDeleted` must be ''Delete'' with type ''Ephemeral'''
                  rule: self.type != 'Ephemeral' || !has(self.whenDeleted) || self.whenDeleted == 'Delete'
              timing:
                default: Lan
                description: 'Raft timeouts, which determine the failover time. `Lan`, for members at one site: heartbeats every 30 ms, failover in about 0.3 s. `Edge`, for slow or lossy links between members: heartbeats every 100 ms, failover in about 1 s. Default: `Lan`.'
                enum:
                - Lan
                - Edge
                type: string
              tls:
                default:
                  mode: SelfIssued
                description: Mutual TLS between members.
                properties:
                  mode:
                    default: SelfIssued
                    description: 'Source of the members'' certificates. `Disabled`: none; members use plain TCP. `SelfIssued`: the operator issues and renews them. `Secret`: from `secretRef`. Default: `SelfIssued`.'
                    enum:
                    - Disabled
                    - SelfIssued
                    - Secret
                    type: string
                  secretRef:
                    description: 'With mode `Secret`: a Secret with `ca.crt`, `tls.crt` and `tls.key`, shared by all members, as cert-manager writes it. The certificate must have the DNS name `<name>-members.<namespace>.svc`. Members reload it without a restart.'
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
              tokens:
                description: Token authentication and authorization. With `{}`, only `KvUser` resources have access. If unset in an open store, every client has full access.
                properties:
                  allowedGrants:
                    description: 'The most that a `KvUser` may get, 1 to 32 entries. Each of its grants must lie within one of these. Default: any grant.'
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
                    x-kubernetes-list-type: atomic
                  secretRef:
                    description: 'A Secret with the key `tokens.json`: `{"tokens": [{"name": ..., "token": ..., "access": "read" | "write" | "admin", "prefix": ...}]}`. Members reload it without a restart. Default: no tokens besides those of `KvUser` resources.'
                    properties:
                      key:
                        description: The entry's key, if it is not the usual one.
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
                type: object
                x-kubernetes-map-type: atomic
              upgrade:
                default:
                  minReadySeconds: 0
                  progressDeadlineSeconds: 600
                  type: RollingUpdate
                description: 'Rolling updates of the image or configuration: one member at a time, followers first, the leader last.'
                properties:
                  minReadySeconds:
                    default: 0
                    description: 'Seconds for which a restarted member must be ready and caught up before the next one is replaced, from 0 to 3600. Default: 0.'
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
                    description: 'Who replaces outdated pods. `RollingUpdate`: the operator replaces them. `OnDelete`: you replace them by deleting them. Default: `RollingUpdate`.'
                    enum:
                    - RollingUpdate
                    - OnDelete
                    type: string
                type: object
            type: object
            x-kubernetes-validations:
            - message: '`scheduling.spread` must be ''Required'' with `service.hostNetwork`: members on one node would conflict over ports'
              rule: '!self.service.hostNetwork || self.scheduling.spread == ''Required'''
            - message: '`pod.securityContext.runAsUser` may not be set with `service.addresses`: such pods start as root and switch to UID 65532'
              rule: '!has(self.service.addresses) || !has(self.pod.securityContext) || !has(self.pod.securityContext.runAsUser)'
            - message: '`storage.type` must be ''PersistentVolume'' with `hibernate`: other disks are lost with their pods'
              rule: '!self.hibernate || self.storage.type == ''PersistentVolume'''
            - message: '`replicas` may not be lowered while the group hibernates: members must be running to leave it'
              rule: '!oldSelf.hibernate || self.replicas >= oldSelf.replicas'
            - message: '`restoreFrom` may be removed, but not added or changed unless it is `optional`: it applies only at bootstrap'
              rule: '!has(self.restoreFrom) || (has(self.restoreFrom.optional) && self.restoreFrom.optional) || (has(oldSelf.restoreFrom) && self.restoreFrom == oldSelf.restoreFrom)'
            - message: '`backup.archive` must be set if `restoreFrom.type` is ''Archive'''
              rule: '!has(self.restoreFrom) || self.restoreFrom.type != ''Archive'' || has(self.backup)'
            - message: '`caches` require mTLS to authenticate to the members: `tls.mode` must be ''SelfIssued'' or ''Secret'''
              rule: '!has(self.caches) || self.caches.size() == 0 || self.tls.mode != ''Disabled'''
            - message: '`limits.storageBytesMax` must not exceed `storage.size`: the disk would be full before the quota'
              optionalOldSelf: true
              rule: '!has(self.limits.storageBytesMax) || quantity(string(self.limits.storageBytesMax)).compareTo(quantity(string(self.storage.size))) <= 0 || oldSelf.hasValue() && has(oldSelf.value().limits.storageBytesMax) && oldSelf.value().limits.storageBytesMax == self.limits.storageBytesMax'
          status:
            default:
              observedGeneration: -1
            description: The group's state as the operator last observed it.
            properties:
              addresses:
                description: The virtual IPs on the leader's node; empty while there is no leader.
                items:
                  maxLength: 64
                  type: string
                maxItems: 8
                type: array
                x-kubernetes-list-type: set
              caches:
                description: The edge caches, one entry per site. An AdcHub has none.
                items:
                  description: The edge caches at one site.
                  properties:
                    lacksBytes:
                      description: Bytes that the site's caches have yet to fetch in total, rounded up to a power of two; unset if none are reported.
                      format: int64
                      type: integer
                    name:
                      description: Name of the site, as in `spec.caches`.
                      maxLength: 20
                      minLength: 1
                      type: string
                    readyReplicas:
                      description: Number of edge caches that are ready.
                      format: int32
                      type: integer
                    replicas:
                      description: Desired number of edge caches at the site.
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
                description: The group's conditions. `Ready` summarizes the others. `Reconciling` and `Stalled` follow kstatus.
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
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              continuousBackup:
                description: The recoverable period and the lag of continuous backup.
                properties:
                  from:
                    description: The first moment since which the archive has no gap, in RFC 3339. Unset until the first base backup.
                    maxLength: 40
                    type: string
                  lagSeconds:
                    description: The age of the oldest change that is not archived. Unset while no leader reports it.
                    format: int64
                    type: integer
                  until:
                    description: The last moment that can be restored, in RFC 3339.
                    maxLength: 40
                    type: string
                type: object
              endpoints:
                description: The URLs at which clients reach the group, the most widely reachable first.
                items:
                  description: A URL at which clients reach a group.
                  properties:
                    url:
                      description: The URL. That of a hub has the keyprint of its certificate.
                      maxLength: 512
                      type: string
                    via:
                      description: 'How the URL leads to the group: `VirtualIP`, `LoadBalancer` or `Service`. Later versions may add others.'
                      maxLength: 32
                      type: string
                  required:
                  - url
                  - via
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-type: atomic
              image:
                description: The image that members are meant to run.
                maxLength: 512
                type: string
              initialization:
                description: Records that the group was bootstrapped, or is about to be. A group is bootstrapped only once.
                properties:
                  groupId:
                    description: The group's UUID.
                    maxLength: 64
                    minLength: 1
                    type: string
                  member:
                    description: The member chosen to bootstrap the group; unset once the group is known to exist.
                    maxLength: 253
                    minLength: 1
                    type: string
                  state:
                    description: 'Bootstrap progress. `Asked`: bootstrap was requested from a member, or is about to be; the outcome is unknown. `Done`: the group exists.'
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
                    description: 'Whether the test passed: a temporary group was restored from the backup and served its data.'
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
                description: The current leader; unset while there is none.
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
                description: The members, sorted by name.
                items:
                  description: A member of a group.
                  properties:
                    alarm:
                      description: A fault of the member that needs an administrator.
                      maxLength: 1024
                      type: string
                    lag:
                      description: Replication lag in log entries, rounded up to a power of two; unset for a lag of up to 1000.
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
                      description: Raft node id of the member; unset before it has joined. A member that lost its disk gets a new one.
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
                      description: 'The member''s liveness as the leader sees it: `joining`, `up`, `leaving`, `suspected` (its heartbeats are overdue) or `down` (no heartbeat for 5 seconds or more). Later versions may add others.'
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
                description: Ready members out of the desired number, such as `2/3`.
                maxLength: 16
                type: string
              observedGeneration:
                description: Generation of the spec that this status describes; -1 until the operator has seen the resource.
                format: int64
                type: integer
              origin:
                description: 'What the group began from: empty, or which backup and moment.'
                properties:
                  backup:
                    description: The backup and the selected moment, in words. Unset if a version before log format 13 restored the group.
                    maxLength: 1024
                    type: string
                  kind:
                    description: '`Empty`, `Backup`, or `Recovery` from a surviving member. Later versions may add others.'
                    maxLength: 32
                    type: string
                  lastChange:
                    description: The time of the last restored change, in RFC 3339.
                    maxLength: 40
                    type: string
                  lastIndex:
                    description: The last restored log index of the former group.
                    format: int64
                    type: integer
                required:
                - kind
                type: object
              readyReplicas:
                description: Number of members that have joined and caught up.
                format: int32
                type: integer
              reconciledConfigVersion:
                description: The newest version of the group's configuration whose sources were imported, and that every edge cache has run.
                format: int64
                type: integer
              reconciledGeneration:
                description: The newest generation of the spec that has reached every member and edge cache.
                format: int64
                type: integer
              replicas:
                description: Number of pods that exist.
                format: int32
                type: integer
              route:
                description: The pod that the Service routes to.
                maxLength: 253
                type: string
              selector:
                description: 'The label selector of the pods, as text: for `kubectl scale` and autoscalers.'
                maxLength: 1024
                type: string
              upgradeStep:
                description: The current step of a rolling update.
                properties:
                  pod:
                    description: The pod that the operator is replacing or waiting for.
                    maxLength: 253
                    minLength: 1
                    type: string
                  reason:
                    description: What the operator is doing or waiting for.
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
              volumeClaimPrefix:
                description: 'After a `QuorateRestore`: what the names of the members'' volume claims begin with, instead of `data`.'
                maxLength: 63
                type: string
            type: object
        required:
        - spec
        title: KvCluster
        type: object
        x-kubernetes-validations:
        - message: 'the name may have at most 40 characters: it is the prefix of pod and Service names'
          rule: self.metadata.name.size() <= 40
        - message: 'the name must begin with a letter and have only lowercase letters, digits and ''-'': it names Services'
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: 'the name of an entry of `caches` and that of the resource may have at most 45 characters together: both are part of pod names'
          rule: '!has(self.spec.caches) || self.spec.caches.all(cache, self.metadata.name.size() + cache.name.size() <= 45)'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
