# Joins `cargo metadata` (the input) with $tree, the output of `cargo tree --prefix depth`, and $checksums, which has a
# line "NAME@VERSION SHA256" for each downloaded crate. Only the tree knows which crates the enabled features link.

(.packages | INDEX("\(.name)@\(.version)")) as $packages
| ($checksums | split("\n") | map(select(. != "") | split(" ") | {key: .[0], value: .[1]}) | from_entries) as $sha256
| [$tree | split("\n")[] | capture("^(?<depth>[0-9]+)(?<name>[^ ]+) v(?<version>[^ ]+)")
    | {depth: (.depth | tonumber), ref: "\(.name)@\(.version)"}] as $lines
# `path` holds the ancestors of the current line.
| (reduce $lines[] as $line ({path: [], uses: {}};
    .path = .path[:$line.depth] + [$line.ref]
    | if $line.depth > 0 then .uses[.path[-2]] += [$line.ref] else . end
  ) | .uses) as $uses
| [$lines[0].ref] + ($lines[1:] | map(.ref) | unique)
| map(. as $ref | ($packages[$ref] // error("cargo metadata does not list \($ref)")) | {
    ref: $ref, name, version, source, repository, authors,
    # Old manifests write "MIT/Apache-2.0", which is no SPDX expression.
    license: (.license | if . then gsub(" */ *"; " OR ") else . end),
    dir: (.manifest_path | rtrimstr("/Cargo.toml")),
    sha256: $sha256[$ref],
    uses: ($uses[$ref] // [] | unique)
  })
