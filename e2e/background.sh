# Sourced by e2e/run and .ci/run: jobs that run beside the script and end with it.

declare -A job_pids=() job_logs=()

# start_job NAME COMMAND...: starts a command or a function. `await_job` shows what it prints.
start_job() {
    job_logs[$1]=$(mktemp)
    # A process group of its own, so that `end_job` reaches its children.
    set -m
    (set +m; trap - ERR; "${@:2}") </dev/null >"${job_logs[$1]}" 2>&1 &
    set +m
    job_pids[$1]=$!
}

# For `start_job`: the command gets a processor only while nothing else wants it, so it delays no test.
when_idle() {
    chrt --idle --pid 0 "$BASHPID"
    "$@"
}

# await_job NAME: waits for its end, prints its output, and fails if it failed.
await_job() {
    local status=0
    wait "${job_pids[$1]}" || status=$?
    cat "${job_logs[$1]}"
    end_job "$1"
    return $status
}

# end_job NAME
end_job() {
    kill -- "-${job_pids[$1]}" 2>/dev/null || true
    wait "${job_pids[$1]}" 2>/dev/null || true
    rm "${job_logs[$1]}"
    unset "job_pids[$1]" "job_logs[$1]"
}

# Call this when the script ends, also when it fails.
end_jobs() {
    local name
    for name in "${!job_pids[@]}"; do
        end_job "$name"
    done
}
