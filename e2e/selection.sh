# shellcheck shell=bash
# shellcheck disable=SC2034 # The scripts that source this file read the variables.
# Which tests run in the gate, in `e2e/run full` and in `e2e/run long`. The sets are filtersets of cargo-nextest, and
# `full` runs every test that is in neither of the other two.

# Always the whole workspace: `-p` would select other features of the dependencies, and compile them again.
all_tests=(--locked --workspace --features e2e/end-to-end)

# The same seeds in each run, so that a failure comes from a change. `e2e/run simulation` draws others.
first_seed=1000 gate_seeds=10 all_seeds=50

# named PREFIX...: the filterset of the tests whose names have one of these prefixes.
named() {
    local IFS='|'
    echo "test(/^($*)/)"
}

long_e2e=$(named long_boot::)
long_kubernetes=$(named certificates:: lab_leader_loss:: lab_quiet:: scale:: upgrade::)

gate_e2e="not $(named long_boot:: kv_etcd::api_server kill_campaign:: verdict:: kv_faults:: adc_churn::)"

gate_kubernetes=$(named lab_control_plane:: tftp:: kv:: resources::)
