#!/usr/bin/env bash
# Promise: amd64 and arm64 members form one group, and each reads the data that the other has stored. Usage:
#
#   e2e/release.d/architectures.sh RELEASE
#
# Three machines are network namespaces, 10.0.0.1 to 10.0.0.3. The arm64 agent runs under QEMU.
# shellcheck source=e2e/release.d/harness.sh
source "$(dirname "$0")/harness.sh"
release=$(realpath "$1")
isolate "$@"

declare -A agent=([amd64]=$place/amd64/quorate-agent [arm64]=$place/arm64/quorate-agent) pids=()
# By machine: the architecture that it runs now.
declare -A runs=()

main() {
    trap '(($? == 0)) || tail -n 15 "$place"/*.log >&2' EXIT
    prepare
    check arm64_joins_two_amd64_members
    check arm64_leads_and_serves
    check each_architecture_opens_the_data_of_the_other
    check each_architecture_restores_a_backup_of_the_other
}

prepare() {
    local architecture machine
    for architecture in amd64 arm64; do
        mkdir "$place/$architecture"
        tar --extract --file "$release"/quorate-agent_*_linux_$architecture.tar.gz --directory "$place/$architecture"
        same "$(architecture_of "${agent[$architecture]}")" $architecture
        head -c 1000000 /dev/urandom >"$place/from-$architecture"
    done
    emulator=$(emulator_of "$(target_of arm64)")
    (umask 077 && od -An -v -tx1 -N32 /dev/urandom | tr -d ' \n' >"$place/secret")
    # QEMU pauses a member whenever it translates new code, which would look like a failure with the default timing.
    echo '{"timing": "edge"}' >"$place/config.json"
    # `ip netns` keeps its files there.
    mount -t tmpfs none /run
    ip link add lan type bridge
    ip address add 10.0.0.254/24 dev lan
    ip link set lan up
    for machine in 1 2 3; do
        ip netns add m$machine
        ip link add m$machine type veth peer name eth0 netns m$machine
        ip link set m$machine master lan up
        ip -n m$machine address add 10.0.0.$machine/24 dev eth0
        ip -n m$machine link set eth0 up
        ip -n m$machine link set lo up
    done
}

# agent_on MACHINE: sets `command` to the machine's agent.
agent_on() {
    command=(nsenter "--net=/run/netns/m$1")
    [[ ${runs[$1]} == amd64 ]] || command+=("$emulator")
    command+=("${agent[${runs[$1]}]}")
}

# on MACHINE SERVICE COMMAND ARGUMENT...: runs a command of the machine's agent against its member.
on() {
    local command
    agent_on "$1"
    timeout 60 "${command[@]}" "$3" --dir "$place/m$1/$2" "${@:4}"
}

# start_member MACHINE SERVICE OPTION...
start_member() {
    local command
    agent_on "$1"
    "${command[@]}" run "$2" --advertise "10.0.0.$1" --secret-file "$place/secret" --data-dir "$place/m$1/$2" "${@:3}" \
        --config "$place/config.json" >>"$place/m$1-$2.log" 2>&1 &
    pids[$1-$2]=$!
}

# restore_member MACHINE BACKUP: a store of one member.
restore_member() {
    local command
    agent_on "$1"
    quietly "${command[@]}" restore "$2" --into "$place/m$1/kv" --secret-file "$place/secret"
    start_member "$1" kv --seeds "10.0.0.$1"
}

# start MACHINE ARCHITECTURE: a member of each of the two groups.
start() {
    runs[$1]=$2
    start_member "$1" tftp --seeds 10.0.0.1
    start_member "$1" kv --seeds 10.0.0.1 --access open
}

stop_all() {
    local pid
    kill "${pids[@]}"
    for pid in "${pids[@]}"; do
        wait_for "the exit of process $pid" test ! -e "/proc/$pid/fd/1"
    done
    pids=()
}

# status_of MACHINE SERVICE FILTER: applies a jq filter to the member's own status, and fails if it gives false or null.
status_of() {
    local -A port=([tftp]=9401 [kv]=9411)
    local status
    status=$(curl --silent --show-error --fail --max-time 5 "http://10.0.0.$1:${port[$2]}/v1/status") &&
        jq --exit-status --compact-output "$3" <<<"$status"
}

# await_members COUNT FILTER: each group has that many ready members, and each of them satisfies the filter.
await_members() {
    local machine service
    for machine in $(seq "$1"); do
        for service in tftp kv; do
            wait_for "$1 members of $service on machine $machine" \
                status_of "$machine" $service ".ready and (.members | length == $1 and all($2))"
        done
    done
}

# lead MACHINE: makes it the leader of both groups.
lead() {
    local service
    for service in tftp kv; do
        wait_for "machine $1 to lead $service" takes_over "$1" $service
    done
}

takes_over() {
    status_of "$1" "$2" .serving && return
    on "$1" "$2" members --service "$2" transfer "$(status_of "$1" "$2" .nodeId)"
    return 1
}

# write_on MACHINE: stores a file and a key, both named after the machine's architecture.
write_on() {
    local name=from-${runs[$1]}
    quietly on "$1" tftp files put "$place/$name"
    quietly on "$1" kv kv set "$name" "value of $name" --blocking
}

# serves MACHINE: as the leader, it gives both files and both keys to ordinary clients. A busy machine can take the
# leadership away from an emulated member, so an interrupted attempt is repeated.
serves() {
    wait_for "machine $1 to serve as the leader" serves_in_one_term "$1"
}

serves_in_one_term() {
    local name terms
    takes_over "$1" tftp && takes_over "$1" kv && terms=$(leading_terms "$1") || return
    for name in from-amd64 from-arm64; do
        curl --silent --show-error --max-time 30 --tftp-blksize 1400 "tftp://10.0.0.$1/$name" | cmp - "$place/$name" &&
            serves_key "$1" $name || return
    done
    same "$(leading_terms "$1")" "$terms"
}

leading_terms() {
    status_of "$1" tftp 'select(.serving) | .term' && status_of "$1" kv 'select(.serving) | .term'
}

serves_key() {
    same "$(curl --silent --show-error --max-time 20 "http://10.0.0.$1:2390/v1/kv/$2" | jq --raw-output .value)" "value of $2"
}

identities() {
    local machine
    for machine in 1 2 3; do
        status_of $machine tftp '[.groupId, .nodeId]'
        status_of $machine kv '[.groupId, .nodeId]'
    done
}

arm64_joins_two_amd64_members() {
    start 1 amd64
    start 2 amd64
    await_members 2 true
    write_on 1
    start 3 arm64
    await_members 3 .voter
}

arm64_leads_and_serves() {
    lead 3
    write_on 3
    serves 3
}

# Every machine changes its architecture at once, so no member can copy the data from one that has written it itself.
each_architecture_opens_the_data_of_the_other() {
    local before
    before=$(identities)
    stop_all
    start 1 arm64
    start 2 arm64
    start 3 amd64
    await_members 3 .voter
    # A member that cannot read its disk would rejoin with a new node ID.
    same "$(identities)" "$before"
    serves 1
    serves 3
}

# A backup holds a snapshot of the state, which the short logs of these groups have not needed.
each_architecture_restores_a_backup_of_the_other() {
    local machine
    for machine in 1 3; do
        lead $machine
        quietly on $machine kv backup "$place/backup-of-${runs[$machine]}"
    done
    stop_all
    rm -r "$place"/m[123]
    restore_member 1 "$place/backup-of-amd64"
    restore_member 3 "$place/backup-of-arm64"
    for machine in 1 3; do
        wait_for "the restored group on machine $machine" status_of $machine kv .serving
        serves_key $machine from-amd64
        serves_key $machine from-arm64
    done
    stop_all
}

main
