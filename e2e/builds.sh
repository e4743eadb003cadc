# Sourced by e2e/run: lets a checkout use what another one on this machine has built of the same files.
#
# Cargo goes by the times of files. In a fresh clone all of them are new, so it would build everything again. In an old
# clone they can be older than what another one has built of other content, and cargo would take that. So each file gets
# the time that it had where the last run was, if it has the same content, and otherwise the present one.

# The checkout that builds here, and after its last run the content and times of its files. If two checkouts build at the
# same time, or somebody calls cargo without e2e/run, nobody knows which content was built when.
built_of=$CARGO_TARGET_DIR/built-of

# The builds of one run, and the gigabytes that its tests write.
free_gib_min=12

# Cargo never removes its incremental caches, and on a full disk unrelated tests fail without naming the cause.
make_room() {
    (($(free_gib) < free_gib_min)) || return 0
    echo "only $(free_gib) GiB are free: removing cargo's incremental caches"
    find "$CARGO_TARGET_DIR" -maxdepth 4 -type d -name incremental -prune -exec rm -rf {} +
    (($(free_gib) >= free_gib_min)) || echo "warning: $(free_gib) GiB are free, and a whole run needs $free_gib_min" >&2
}

free_gib() {
    df --block-size=1G --output=avail "$CARGO_TARGET_DIR" | tail -n 1 | tr -d ' '
}

# Call this before the first build.
take_builds() {
    mkdir -p "$CARGO_TARGET_DIR"
    # Locked until this script ends. A run that ends needs a moment for what it notes.
    exec {builds_lock}>>"$built_of"
    local is_ours=
    [[ $(head -n 1 "$built_of") == "$(this_checkout)" ]] && is_ours=1
    if flock --exclusive --timeout 5 "$builds_lock"; then
        make_room
        if ! built_by_hand; then
            take_times "$(cat "$built_of")"
        elif [[ ! $is_ours ]]; then
            take_times
        fi
        this_checkout >"$built_of"
    elif [[ ! $is_ours ]]; then
        echo "two checkouts at the same time" >"$built_of"
    fi
    flock --shared "$builds_lock"
}

# Call this after the last build, also when the run fails.
leave_builds() {
    if [[ $(head -n 1 "$built_of") == "$(this_checkout)" ]] && flock --exclusive --nonblock "$builds_lock"; then
        { this_checkout; contents_and_times; } >"$built_of"
    fi
    # A process that a killed test has left behind shares the lock, and would keep it from all later runs.
    flock --unlock "$builds_lock"
}

# A clone may be deleted and made anew in the same place.
this_checkout() {
    echo "$PWD $(stat --format '%i %W' .git)"
}

# Succeeds if something was built after the last run.
built_by_hand() {
    find "$CARGO_TARGET_DIR" -maxdepth 5 -name invoked.timestamp -newer "$built_of" -print -quit | grep -q .
}

# A line for each file: hash, time, path.
contents_and_times() {
    local files
    files=$(git ls-files --cached --others --exclude-standard | while read -r file; do [[ -f $file ]] && echo "$file"; done)
    paste -d ' ' <(git hash-object --no-filters --stdin-paths <<<"$files") <(xargs -d '\n' stat --format '%.9Y %n' <<<"$files")
}

# $1: what contents_and_times has said before; without it, all files get the present time.
take_times() {
    local time file
    awk 'NR == FNR { time[$1, $3] = $2; next } { print (($1, $3) in time ? "@" time[$1, $3] : "now"), $3 }' \
        <(echo "${1:-}") <(contents_and_times) |
        while read -r time file; do touch --date "$time" "$file"; done
}
