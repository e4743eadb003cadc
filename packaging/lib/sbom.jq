# Turns the output of crates.jq into a binary's SBOM in CycloneDX 1.5 (https://cyclonedx.org/docs/1.5/json/).

def library($ref; $name; $version; $license):
  {type: "library", "bom-ref": $ref, name: $name, version: $version}
  + if $license then {licenses: [{expression: $license}]} else {} end;

def crate:
  library(.ref; .name; .version; .license)
  # Quorate's own crates get no package URL: unrelated crates on crates.io have the same names.
  + if .source then {purl: "pkg:cargo/\(.name)@\(.version | @uri)"} else {} end
  + if .sha256 then {hashes: [{alg: "SHA-256", content: .sha256}]} else {} end
  + if .repository then {externalReferences: [{type: "vcs", url: .repository}]} else {} end;

def system_library:
  library(.name; .name; .version; .license)
  + {purl: "pkg:deb/\($distribution)/\(.name)@\(.version | @uri)?upstream=\("\(.source)@\(.sourceVersion)" | @uri)"};

([library("rust-std"; "rust-std"; $rust; "MIT OR Apache-2.0")] + ($libraries | map(system_library))) as $runtime
| {
  bomFormat: "CycloneDX",
  specVersion: "1.5",
  version: 1,
  metadata: {
    timestamp: (env.SOURCE_DATE_EPOCH | tonumber | todate),
    component: (library(.[0].ref; $binary; $version; .[0].license) + {type: "application"}),
    properties: [{name: "quorate:commit", value: $commit}, {name: "quorate:target", value: $target}]
  },
  components: ((.[1:] | map(crate)) + $runtime),
  dependencies: (.[0].uses += ($runtime | map(."bom-ref")) | map({ref, dependsOn: .uses}))
}
