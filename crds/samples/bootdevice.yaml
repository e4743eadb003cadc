# Boots one machine into Debian's installer, once, from the TftpCluster `racks` of tftpcluster-address.yaml. From then on
# the machine boots its disk. Set `installBefore` to a time in the near future first: until then, this file installs nothing.
# To install the machine again, raise `installation` and set a new deadline.
apiVersion: quorate.dev/v1alpha1
kind: BootProfile
metadata:
  name: debian
spec:
  cluster:
    name: racks
  installs: true
  script: |
    #!ipxe
    set from http://deb.debian.org/debian/dists/stable/main/installer-amd64/current/images/netboot/debian-installer/amd64
    kernel ${from}/linux initrd=initrd.gz initrd=preseed.cfg
    initrd ${from}/initrd.gz
    initrd preseed.cfg /preseed.cfg
    boot
  files:
    - name: preseed.cfg.j2
      content: |
        d-i netcfg/hostname string {{ name }}
        d-i partman-auto/disk string {{ disk }}
---
apiVersion: quorate.dev/v1alpha1
kind: BootDevice
metadata:
  name: web1
spec:
  cluster:
    name: racks
  macs: ["52:54:00:12:34:56"]
  variables:
    disk: /dev/sda
  profile: debian
  once: true
  installation: 1
  installBefore: "2026-01-31T18:00:00Z"
