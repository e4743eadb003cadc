# Gives a running TFTP group a source, rules, devices and their installation. Run it against one member:
#
#   ansible-playbook --become --inventory 10.0.0.1, boot-server.yml [--check]
#
# If the members' files state the service's options, copy those into `quorate_options`, and add
# `--extra-vars quorate_take_over=true` once. A second run changes nothing, and installs no machine again.
# To install one again, raise its `installation`.
- name: Set up the boot server
  hosts: all
  gather_facts: false
  vars:
    quorate_agent: quorate-agent
    quorate_directory: /srv/tftp
    # A takeover also resets omitted options that close access, so it must be asked for.
    quorate_take_over: false
    # All of the service's options.
    quorate_options:
      kind: tftp
      http: {listen: "0.0.0.0:80"}
      sources:
        - {type: directory, name: srv, directory: "{{ quorate_directory }}", member: "{{ inventory_hostname }}"}
      names: "{{ quorate_rules }}"
    quorate_rules:
      - {pattern: "^private/", refuse: true}
    quorate_kernel: https://deb.debian.org/debian/dists/stable/main/installer-amd64/current/images/netboot/debian-installer/amd64/linux
    quorate_initrd: "{{ quorate_kernel | dirname }}/initrd.gz"
    quorate_cmdline: !unsafe "hostname={{ name }} partman-auto/disk={{ disk }}"
    quorate_devices:
      - {name: web1, mac: "52:54:00:00:00:01", disk: /dev/sda, installation: 1}
    # With --check, a command changes nothing, and exits with 3 if it would.
    quorate_flags: "{{ ['--json', '--check'] if ansible_check_mode else ['--json'] }}"

  tasks:
    - name: Create the source's directory
      ansible.builtin.file:
        path: "{{ quorate_directory }}"
        state: directory
        mode: "0755"

    - name: Apply the options from a temporary file, which check mode needs too
      check_mode: false
      block:
        - name: Create the temporary file
          ansible.builtin.tempfile:
            suffix: .json
          register: options
          changed_when: false

        - name: Write the options
          ansible.builtin.copy:
            dest: "{{ options.path }}"
            content: "{{ {'service': quorate_options} | to_json }}"
            mode: "0600"
          changed_when: false

        - name: Apply the source and the rules
          ansible.builtin.command:
            argv: >-
              {{ [quorate_agent, 'config', 'apply', '--yes', '-m', 'Ansible', options.path] + quorate_flags
                 + (['--take-over'] if quorate_take_over | bool else []) }}
          register: result
          failed_when: &failed result.rc not in [0, 3]
          changed_when: &changed result.rc in [0, 3] and (result.stdout | from_json).changed
      always:
        - name: Remove the temporary file
          ansible.builtin.file:
            path: "{{ options.path }}"
            state: absent
          changed_when: false

    - name: Describe the devices
      ansible.builtin.command:
        argv: "{{ [quorate_agent, 'devices', 'set', item.mac, '--name', item.name, 'disk=' ~ item.disk] + quorate_flags }}"
      loop: "{{ quorate_devices }}"
      check_mode: false
      register: result
      failed_when: *failed
      changed_when: *changed

    - name: Store the installer, and order each device's installation
      ansible.builtin.command:
        argv: >-
          {{ [quorate_agent, 'boot', quorate_kernel, quorate_initrd, '--profile', 'debian', '--cmdline', quorate_cmdline,
              '--device', item.mac, '--once', '--installation', item.installation | string] + quorate_flags }}
      loop: "{{ quorate_devices }}"
      check_mode: false
      register: result
      failed_when: *failed
      changed_when: *changed
