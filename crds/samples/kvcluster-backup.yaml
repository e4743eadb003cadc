# A key-value store whose backups go to a bucket every hour, and stay for a month. The Secrets have the bucket's credentials,
# and the key without which no backup can be restored. Keep a copy of the key outside the cluster.
#
#   kubectl create secret generic bucket --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl create secret generic backup-key --from-literal=key=$(openssl rand -hex 32)
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata:
  name: saved
spec:
  replicas: 3
  backup:
    # Also streams every change, so that any moment of the last 7 days can be restored.
    continuous: {}
    schedule: "15 * * * *"
    keep: {last: 744, days: 31}
    archive:
      type: S3
      s3:
        bucket: backups
        endpoint: https://minio.example:9000
        secretRef: {name: bucket}
      encryptionSecretRef: {name: backup-key}
  # After a disaster this same manifest restores the newest backup. On the first day there is none, and the store starts empty.
  restoreFrom: {type: Archive, optional: true}
