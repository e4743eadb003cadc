# A TFTP server that serves its files over HTTP, too. Each phone gets a configuration of its own from one template and one
# table, and a tftpd-hpa map file keeps old file names working. `curl http://phones/0004f2aabbcc.cfg` in any pod of the
# namespace.
apiVersion: v1
kind: ConfigMap
metadata:
  name: phones-files
data:
  phone.cfg: |
    reg.1.address={{ phones[mac].line }}
  phones.json: |
    {"0004f2aabbcc": {"line": 117}, "0004f2aabbdd": {"line": 118}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: phones-map
data:
  map: |
    r ^/?srv/tftp/
---
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata:
  name: phones
spec:
  replicas: 3
  sources:
    - name: files
      type: ConfigMap
      configMap:
        name: phones-files
  mapFile:
    name: phones-map
    key: map
  names:
    - pattern: ^(?<mac>[0-9a-f]{12}).cfg$
      to: [phone.cfg]
      template:
        tables: [phones.json]
  http:
    listDirectories: true
