# shellcheck shell=bash
# The names of a build: its commit and its version. Scripts that source this file run in the root of the sources.

# Prints the commit's hash, or nothing if it is unknown. The order is that of packaging/commit.rs.
source_commit() {
    local archived
    read -r archived _ <packaging/archived-commit
    if [[ ${QUORATE_COMMIT:-} ]]; then
        echo "$QUORATE_COMMIT"
    elif [[ $archived =~ ^[0-9a-f]+$ ]]; then
        echo "$archived"
    else
        git --git-dir .git rev-parse --verify --quiet HEAD 2>/dev/null || true
    fi
}

# Prints the commit's time in seconds since 1970, or the present time if it is unknown.
commit_time() {
    local archived
    read -r _ archived <packaging/archived-commit
    if [[ $archived =~ ^[0-9]+$ ]]; then
        echo "$archived"
    else
        git --git-dir .git show --no-patch --no-show-signature --format=%ct HEAD 2>/dev/null || date +%s
    fi
}

is_dirty() {
    [[ $(git --git-dir .git status --porcelain 2>/dev/null) ]]
}

# Sets these variables, here with examples for Cargo's version 1.2.0:
#
#                    clean checkout of v1.2.0   any other build: a snapshot
#   is_tagged        1
#   version          1.2.0                      1.2.0-dev.TIME.gCOMMIT
#   debian_version   1.2.0-1                    1.2.0-0+gitTIME.COMMIT, or 1.2.0-1+git... after the tag
#
# So a snapshot never replaces a release in a registry, and dpkg sorts packages in the order of their commits.
# shellcheck disable=SC2034 # The callers read the variables.
name_build() {
    cargo_version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
    commit=$(source_commit)
    short_commit=${commit:0:12}
    short_commit=${short_commit:-unknown}
    # Also the time of all files in archives (https://reproducible-builds.org/specs/source-date-epoch/).
    export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(commit_time)}
    local tag=refs/tags/v$cargo_version tagged time revision=0
    # For Debian a hyphen begins its own revision, and a tilde sorts before the release.
    local upstream=${cargo_version//-/\~}
    tagged=$(git --git-dir .git rev-parse --verify --quiet "$tag^{commit}" 2>/dev/null) || true
    if [[ $tagged && $tagged == "$commit" ]] && ! is_dirty; then
        is_tagged=1 version=$cargo_version debian_version=$upstream-1
        return
    fi
    if [[ $tagged ]] && git --git-dir .git merge-base --is-ancestor "$tagged" HEAD; then
        revision=1
    fi
    time=$(date -ud "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S)
    is_tagged='' version=$cargo_version-dev.$time.g$short_commit
    debian_version=$upstream-$revision+git$time.$short_commit
}
