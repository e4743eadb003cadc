# A TFTP server that machines outside the cluster boot from: DHCP points them to 192.0.2.10, an unused address in
# the nodes' network. It is a virtual IP on the leader's node, so even clients that never retransmit survive a failover.
# The namespace must admit host-network pods: the label `pod-security.kubernetes.io/enforce: privileged`.
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata:
  name: racks
spec:
  replicas: 3
  service:
    hostNetwork: true
    addresses: [192.0.2.10/24]
  # Tells each machine that has a BootDevice where to boot from, so your DHCP server needs no change.
  proxyDhcp: {}
