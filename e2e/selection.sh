# shellcheck shell=bash
# shellcheck disable=SC2034 # The scripts that source this file read the variables.
# Which tests run in the gate, in `e2e/run full` and in `e2e/run long`. The sets are filtersets of cargo-nextest, and
# `full` runs every test that is in neither of the other two.

# Cargo's options for every debug build of these scripts. A build with other options would compile crates again.
unit_tests=(
    # Always the whole workspace: `-p` would select other features of the dependencies.
    --locked --workspace
    # Incremental caches slow the first build, and take gigabytes.
    --config=profile.dev.incremental=false
    # Each Raft heartbeat passes through these crates. This halves the CPU time of the groups that the gate starts, but
    # compiles too long for `cargo run`.
    --config=profile.dev.package.{bytes,h2,http,replication,tokio}.opt-level=1
)
all_tests=("${unit_tests[@]}" --features e2e/end-to-end)

# The same seeds in each run, so that a failure comes from a change. `e2e/run simulation` draws others.
fixed_seeds=(--seed 1000 --seeds 50)
# These reach rare states: a former leader that lacks its own last entry, and a leader that is 2 s from most followers.
rare_seeds=(860117 860719)

# named PREFIX...: the filterset of the tests whose names have one of these prefixes.
named() {
    local IFS='|'
    echo "test(/^($*)/)"
}

long_e2e=$(named long_boot:: damage::long:: kv_patroni::long::)
long_kubernetes=$(named certificates:: lab_campaign:: lab_leader_loss:: lab_quiet:: scale:: upgrade::)

campaigns=$(named adc_churn:: continuous_backup::{moments,idle,outage,drill::original} kill_campaign:: kv_faults:: verdict::)
foreign_suites=$(named kv_etcd::{api_server,etcdctl_checks_the_performance} kv_etcd_random::ten_thousand kv_patroni::)
emulated_boots=$(named boot::{a_machine,a_script,one_command} boot_networks::firmware:: boot_records::firmware firmware:: \
    last_machine:: machines::{grub,uefi})
# Most of these take over 15 s on the debug agent.
slow_e2e=$(named adc_bots::ncdc adc_hub::probes_cost adc_public_hub::real_clients adc_real_clients:: ansible::playbook caches:: \
    chart::each_alert continuous_backup::{boot_server,writes_while} dead_clients:: disaster_recovery::old_majority \
    eligibility::preferred full_disk:: garbage::idle group_config::{caches,closed::oracles,effects,probes,restore,stalls} \
    kv_caches::{large,cache_that_only} kv_large_values::{damaged,values_beyond} kv_memory:: machines:: membership_under_load:: \
    pause::{group,paused_follower} rotation:: sound_quorum:: stored_config::files_with_seeds \
    stored_data::{boot_profiles,encrypted_archives,etcd_users,hub_certificate} stranger::stranger_gets_no_{upload,topic} \
    tftp_http::{download_resumes,each_reader,phones_that} tftp_ipv6::downloads_over tftp_jinja::generated tftp_leader_loss:: \
    tftp_phones::sheet_of tftp_planned_transfer:: tftp_trash:: tftp_upload::stock_clients_upload_and_replace)
# The gate has these although they are slow: a failover under firmware, TFTP clients and ADC clients, and one test each of
# edge caches, machines, rotation, slow members and full disks.
samples=$(named firmware::ipxe_boots tftp_leader_loss::leader_killed_half_way_without adc_real_clients::clients_continue_when_the_leader \
    caches::cache_serves_while machines::same_command rotation::start_with sound_quorum::restarted_members full_disk::store_whose)
gate_e2e="not ($long_e2e | $campaigns | $foreign_suites | $emulated_boots | $slow_e2e) | $samples"

# A failover of a store and of a boot server, a restored hub, and what only a real API server can check.
gate_kubernetes=$(named backup::restored_hub kv::sample leader_slice:: refusals::second_resource resources::samples tftp::download volumes::)
