#!/usr/bin/env bash
# Promise: the Debian package runs groups under systemd, and neither an upgrade nor its removal loses their data. Usage:
#
#   e2e/package.d/test.sh PACKAGE [EARLIER]     EARLIER is the package of an earlier commit, from which it then upgrades
#   e2e/package.d/test.sh AGENT                 packages this binary first
#
# A bare Debian boots with systemd, in namespaces that no packet leaves and with all its files in memory: nothing of it
# touches this machine or stays. Needs root. What that Debian is made of is kept under ${XDG_CACHE_HOME:-~/.cache}/quorate.
set -euo pipefail
package=$(readlink -f "$1") earlier=${2:+$(readlink -f "$2")}
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
source e2e/prepare.sh

main() {
    [[ $(id -u) -eq 0 ]] || { echo "this test needs root, to boot a system" >&2; exit 1; }
    make_debian
    place=$(mktemp -d)
    trap end EXIT
    if [[ $package != *.deb ]]; then
        package=$(CARGO_TARGET_DIR=$place packaging/deb "$package" 2>"$place/log") || { cat "$place/log" >&2; exit 1; }
    fi
    dpkg-deb --raw-extract "$package" "$place/newer"
    agent=$place/newer/usr/bin/quorate-agent
    boot
    installing_starts_nothing
    completions_and_manual_follow_the_program
    examples_run
    reload_applies_a_valid_file_only
    timer_takes_backups
    upgrade_keeps_data
    removal_keeps_data
    if [[ $earlier ]]; then
        upgrade_from_earlier_keeps_data
    fi
}

installing_starts_nothing() {
    install_package "$package"
    [[ $(inside quorate-agent --version) == "$("$agent" --version)" ]]
    [[ -z $(units) ]]
    [[ $(inside stat -c '%a %U:%G' /etc/quorate/secret) == "640 root:quorate" ]]
    # Settings that it does not know are no errors to it, but it names them.
    [[ -z $(inside systemd-analyze verify --man=no quorate@tftp.service quorate-backup@tftp.{service,timer} 2>&1) ]]
}

completions_and_manual_follow_the_program() {
    local complete=/usr/libexec/quorate-agent/complete manual options option
    [[ $(inside $complete '' files | cut -f 1 | tr '\n' ' ') == "put get ls export explain rm import restore history undelete purge accept keep help " ]]
    [[ $(inside $complete '' local --timing) == $'lan\nedge' ]]
    options=$(inside $complete - run tftp)
    manual=$(inside zcat /usr/share/man/man1/quorate-agent.1.gz)
    for option in $("$agent" help run | sed -nE 's/^ +(--[a-z0-9-]+).*/\1/p'); do
        grep -q "^$option"$'\t[A-Z]' <<<"$options"
        [[ $manual == *$'\n.B '"${option//-/\\-}"* ]]
    done
    [[ $option ]]
}

examples_run() {
    local examples=/usr/share/doc/quorate-agent/examples service
    for service in tftp kv adc; do
        # A group of one.
        inside sed 's/"10.0.0.1", "10.0.0.2", "10.0.0.3"/"10.0.0.1"/' $examples/$service.json >"$place/$service.json"
        inside tee /etc/quorate/$service.json <"$place/$service.json" >/dev/null
    done
    # As it is after somebody copied it from another machine.
    inside chown root:root /etc/quorate/secret
    inside chmod 600 /etc/quorate/secret
    inside systemctl enable --quiet --now quorate@tftp quorate@kv quorate@adc
    for service in tftp kv adc; do
        wait_for "a leader of $service" leads $service
    done
    head -c 3000000 /dev/urandom >"$place/image"
    inside tee /srv/image <"$place/image" >/dev/null
    inside quorate-agent files --dir /var/lib/quorate/tftp put /srv/image >/dev/null
    inside quorate-agent files --dir /var/lib/quorate/tftp get image | cmp - "$place/image"
    is_served
}

reload_applies_a_valid_file_only() {
    local before
    before=$(processes)
    edit_tftp '"names": [{"pattern": "("}]'
    if inside systemctl reload quorate@tftp 2>/dev/null; then
        return 1
    fi
    edit_tftp '"names": [{"pattern": "^alias$", "to": ["image"]}]'
    inside systemctl reload quorate@tftp
    wait_for "the new rule" is_served alias
    [[ $(processes) == "$before" ]]
}

# Writes the TFTP member's file with these further options.
edit_tftp() {
    sed "s/\"kind\": \"tftp\"/&, $1/" "$place/tftp.json" | inside tee /etc/quorate/tftp.json >/dev/null
}

timer_takes_backups() {
    local service
    for service in tftp kv adc; do
        inside systemctl enable --quiet --now quorate-backup@$service.timer
        inside systemctl start quorate-backup@$service.service
        [[ $(inside quorate-agent backup --list --json --archive /var/lib/quorate-backups/$service | wc -l) == 1 ]]
    done
    wait_for "healthy groups" inside quorate-agent status --check
    inside quorate-agent backup --dir /var/lib/quorate/kv --max-age 1s
    wait_for "a warning of the stale backup" reports "no backup has been completed for more than 1 s"
    inside systemctl start quorate-backup@kv.service
}

reports() {
    [[ $(inside quorate-agent status) == *"$1"* ]]
}

upgrade_keeps_data() {
    local before
    before=$(processes)
    sed -i 's/^Version: .*/&+1/' "$place/newer/DEBIAN/control"
    dpkg-deb -Znone --build "$place/newer" "$place/newer.deb" >/dev/null
    install_package "$place/newer.deb"
    # None is as before.
    [[ -z $(comm -12 <(echo "$before") <(processes)) ]]
    wait_for "the file after the upgrade" is_served
}

removal_keeps_data() {
    quietly inside dpkg --remove quorate-agent
    [[ -z $(units) ]]
    [[ $(inside ls /etc/quorate | tr '\n' ' ') == "adc.json kv.json secret tftp.json " ]]
    quietly inside dpkg --purge quorate-agent
    [[ $(inside ls /etc/quorate) == secret ]]

    install_package "$package"
    [[ -z $(units) ]]
    inside tee /etc/quorate/tftp.json <"$place/tftp.json" >/dev/null
    inside systemctl start quorate@tftp
    wait_for "the file after removal and installation" is_served
}

upgrade_from_earlier_keeps_data() {
    local secret before
    quietly inside dpkg --purge quorate-agent
    inside rm -r /etc/quorate /var/lib/quorate /var/lib/quorate-backups
    install_package "$earlier"
    examples_run
    inside quorate-agent kv --dir /var/lib/quorate/kv set colour blue --blocking >/dev/null
    secret=$(inside cat /etc/quorate/secret) before=$(processes)
    # Otherwise apt would not take it for an upgrade.
    dpkg --compare-versions "$(dpkg-deb --field "$package" Version)" gt "$(dpkg-deb --field "$earlier" Version)"
    install_package "$package"
    grep '^Unpacking .* over ' "$place/log"
    [[ -z $(comm -12 <(echo "$before") <(processes)) ]]
    [[ $(inside cat /etc/quorate/secret) == "$secret" ]]
    local service build
    build=$("$agent" --version)
    for service in tftp kv adc; do
        wait_for "a leader of $service after the upgrade" leads $service
        [[ $(inside quorate-agent status --dir /var/lib/quorate/$service) == *"version ${build#* }"* ]]
    done
    wait_for "the file after the upgrade" is_served
    [[ $(inside quorate-agent kv --dir /var/lib/quorate/kv get colour) == blue ]]
}

install_package() {
    inside tee /srv/package.deb <"$1" >/dev/null
    quietly inside dpkg --install /srv/package.deb
}

# Runs a command whose output matters only if it fails.
quietly() {
    "$@" >"$place/log" 2>&1 || { cat "$place/log" >&2; return 1; }
}

# The units of members that run, or should.
units() {
    inside systemctl list-units --plain --no-legend 'quorate@*' 'quorate-backup@*'
}

# The process ids of the members.
processes() {
    inside systemctl show --property MainPID --value quorate@{tftp,kv,adc} | sed '/^$/d' | sort
}

leads() {
    inside quorate-agent status --dir "/var/lib/quorate/$1" | grep -w leader
}

# Whether clients get the right file at the address that follows the leader.
is_served() {
    nsenter --target "$init" --net curl --silent --max-time 5 "tftp://10.0.0.100/${1:-image}" | cmp - "$place/image"
}

# wait_for WHAT COMMAND...: until the command succeeds.
wait_for() {
    local what=$1 until=$((SECONDS + 60))
    shift
    until "$@" >"$place/log" 2>&1; do
        if ((SECONDS > until)); then
            echo "$what did not come within a minute:" >&2
            cat "$place/log" >&2
            return 1
        fi
        # Nothing to wait on.
        sleep 0.1
    done
}

# Makes the archive of a bare Debian, of the same version as this machine.
make_debian() {
    debian=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/debian.tar
    [[ -e $debian ]] && return
    command -v mmdebstrap >/dev/null || install_packages mmdebstrap
    mkdir -p "$(dirname "$debian")"
    (source /etc/os-release && mmdebstrap --quiet --variant=essential --include=systemd "$VERSION_CODENAME" "$debian.new.tar")
    mv "$debian.new.tar" "$debian"
}

# Boots it. `init` is then its first process, as this machine numbers it.
boot() {
    mkfifo "$place/init"
    # It ends with this script, however that ends.
    debian=$debian place=$place group=quorate-package-$$ setpriv --pdeathsig KILL unshare --net --mount --pid --ipc --uts --fork --kill-child \
        bash -euc "$(declare -f boot_inside); boot_inside" </dev/null >"$place/console" 2>&1 &
    machine=$!
    exec {started}<>"$place/init"
    read -r -t 60 -u "$started" init
    wait_for "the end of the boot" inside systemctl is-active basic.target
}

boot_inside() {
    local root=/mnt init device
    mount -t tmpfs none $root
    tar -C $root -xf "$debian"
    # systemd gets a control group, and sees none above it.
    mount -t cgroup2 none $root/sys
    mkdir "$root/sys/$group"
    echo 0 >"$root/sys/$group/cgroup.procs"
    umount $root/sys
    # This process as the test numbers it: /proc is still the test's.
    read -r init _ </proc/self/stat
    mount -t proc proc $root/proc
    # Booting sets kernel variables, and most of them are those of the whole machine.
    mount --bind $root/proc/sys $root/proc/sys
    mount -o remount,bind,ro $root/proc/sys
    mount -t sysfs -o ro sysfs $root/sys
    unshare --cgroup mount -t cgroup2 none $root/sys/fs/cgroup
    mount -t tmpfs -o mode=755 none $root/run
    mount -t tmpfs -o mode=755 none $root/dev
    for device in null zero full random urandom tty; do
        touch $root/dev/$device
        mount --bind /dev/$device $root/dev/$device
    done
    mkdir $root/dev/pts $root/dev/shm
    mount -t devpts -o newinstance,ptmxmode=666 none $root/dev/pts
    ln -s pts/ptmx $root/dev/ptmx
    ip link set lo up
    # A network for the addresses of the examples.
    ip link add lan type bridge
    ip address add 10.0.0.1/24 dev lan
    ip link set lan up
    echo "$init" >"$place/init"
    exec env -i container=quorate PATH=/usr/sbin:/usr/bin:/sbin:/bin unshare --cgroup chroot $root \
        /lib/systemd/systemd systemd.unit=basic.target
}

# Runs a command in that Debian.
inside() {
    nsenter --target "$init" --all --root --wd env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8 \
        DEBIAN_FRONTEND=noninteractive "$@"
}

end() {
    local status=$?
    if [[ ${init:-} ]]; then
        ((status == 0)) || inside journalctl --no-pager --lines 40 --unit 'quorate*' >&2 || true
        kill -KILL "$init" || true
        wait "$machine" || true
        unshare --mount sh -c 'mount -t cgroup2 none /mnt && find "/mnt/$1" -depth -type d -exec rmdir {} +' \
            sh "quorate-package-$$"
    elif [[ ${machine:-} ]]; then
        cat "$place/console" >&2
        kill -KILL "$machine" || true
    fi
    rm -r "$place"
}

failed() {
    echo "${BASH_SOURCE[0]}: line $1 failed" >&2
}
trap 'failed $LINENO' ERR
set -E

main
