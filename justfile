# The commands of this project. `just` (https://just.systems) is a convenience: each recipe is one line to type instead.

# Lists the recipes.
default:
    @just --list

# Reads and judges, changes nothing: format, lints, documentation, all tests, dependencies. `deny` adds
# the security advisories, which need the internet.
check: deny
    e2e/run

# Formats, and applies the lints' own suggestions.
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Rewrites `crds/`, the tables of options in the documents, and the expected texts that tests compare with; read the
# difference before you commit it.
generate:
    UPDATE_EXPECT=1 cargo test --workspace --exclude e2e
    UPDATE_EXPECT=1 cargo test -p bench results

# Members of the key-value store in virtual time, with one seed: reproduces a failure that printed this seed.
sim SEED:
    e2e/run simulation --one {{SEED}}

# End-to-end tests: real processes, real clients.
e2e *FILTER:
    e2e/run e2e {{FILTER}}

# The leader killed 200 times in a row.
long *OPTIONS:
    e2e/run long {{OPTIONS}}

# Runs a benchmark such as tftp-failover, tftp-throughput or kv; `bench/run` lists them.
bench NAME *OPTIONS:
    bench/run {{NAME}} {{OPTIONS}}

# Licences, bans, sources and advisories of the dependencies (`cargo install cargo-deny`).
deny:
    cargo deny check
