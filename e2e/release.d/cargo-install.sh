#!/usr/bin/env bash
# Promise: `cargo install --git` gives an agent that names its commit and serves a file. Usage:
#
#   e2e/release.d/cargo-install.sh AGENT COMMIT     the installed agent, and the commit that it was installed from
# shellcheck source=e2e/release.d/harness.sh
source "$(dirname "$0")/harness.sh"
agent=$(realpath "$1") commit=$2
isolate "$@"

installed_agent_names_its_commit_and_serves_a_file() {
    [[ $("$agent" --version) == "quorate-agent "*" (commit ${commit:0:12})" ]]
    mkdir "$place/files"
    head -c 1000000 /dev/urandom >"$place/files/image"
    "$agent" local tftp --dir "$place/group" --tftp-root "$place/files" --json >"$place/group.log" 2>&1 &
    wait_for "the file" is_served
}

is_served() {
    curl --silent --show-error --max-time 20 tftp://127.0.0.1:6969/image | cmp - "$place/files/image"
}

check installed_agent_names_its_commit_and_serves_a_file
