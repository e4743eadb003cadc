use expect_test::expect_file;
use operator_api::resources::{AdcHub, KvCluster, TftpCluster};

use super::*;
use crate::ip_family::IpFamily;
use crate::plan::slices::SliceState;
use crate::validate::{Settings, validate};

fn settings() -> Settings {
    Settings {
        agent_image: Some("registry.example/quorate-agent:1.2.3".to_owned()),
        cluster_domain: "cluster.local".to_owned(),
        ip_family: IpFamily::V4,
        ..Settings::default()
    }
}

fn service(spec: serde_json::Value) -> Validated {
    let resource: TftpCluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": "TftpCluster",
        "metadata": {"name": "boot", "namespace": "racks", "uid": "11111111-1111", "generation": 4},
        "spec": spec,
    }))
    .unwrap();
    validate(&resource, &settings()).unwrap()
}

fn inputs(pods: i32) -> BuildInputs {
    BuildInputs {
        pods,
        ..BuildInputs::default()
    }
}

/// One YAML document for each object, as `kubectl get -o yaml` would show them.
fn documents(children: &[Child]) -> String {
    children
        .iter()
        .map(|child| format!("---\n{}", serde_yaml::to_string(&child.body).unwrap()))
        .collect()
}

fn child<'a>(children: &'a [Child], kind: &str, name: &str) -> &'a serde_json::Value {
    let found = children
        .iter()
        .find(|child| child.api.kind == kind && child.name.starts_with(name));
    &found.unwrap_or_else(|| panic!("no {kind} {name}")).body
}

#[test]
fn shortest_resource_becomes_these_objects() {
    let service = service(serde_json::json!({}));
    expect_file!["snapshots/shortest.yaml"].assert_eq(&documents(&children(&service, &inputs(3))));
}

#[test]
fn every_field_of_the_resource_arrives() {
    let service = service(serde_json::json!({
        "replicas": 5,
        "image": "registry.example/agent:9",
        "imagePullPolicy": "IfNotPresent",
        "imagePullSecrets": [{"name": "pull"}],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "1Gi"}},
        "storage": {"type": "PersistentVolume", "size": "7Gi", "storageClassName": "fast", "whenDeleted": "Delete"},
        "service": {
            "type": "LoadBalancer", "port": 1069, "nodePort": 30069, "annotations": {"a.example/b": "c"}, "labels": {"pool": "racks"},
            "externalTrafficPolicy": "Local", "loadBalancerClass": "lb.example/x",
            "loadBalancerSourceRanges": ["192.0.2.0/24"], "ipFamilies": ["IPv6", "IPv4"], "hostNetwork": true
        },
        "timing": "Edge",
        "durability": "Relaxed",
        "scheduling": {
            "nodeSelector": {"disk": "ssd"}, "spread": "Preferred", "priorityClassName": "high", "schedulerName": "packer",
            "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
                "nodeSelectorTerms": [{"matchExpressions": [{"key": "gpu", "operator": "DoesNotExist"}]}]
            }}},
            "topologySpreadConstraints": [
                {"topologyKey": "topology.kubernetes.io/zone", "maxSkew": 2},
                {"topologyKey": "example.com/rack", "whenUnsatisfiable": "ScheduleAnyway"}
            ],
            "tolerations": [{"operator": "Exists", "key": "k", "effect": "NoExecute", "tolerationSeconds": 60}]
        },
        "pod": {
            "labels": {"team": "racks"}, "annotations": {"example.com/logs": "json"},
            "securityContext": {
                "runAsUser": 1000, "runAsGroup": 2000, "supplementalGroups": [3000],
                "seccompProfile": {"type": "Localhost", "localhostProfile": "quorate.json"}
            },
            "env": [
                {"name": "SSL_CERT_FILE", "value": "/mnt/roots/ca.crt"},
                {"name": "RUST_BACKTRACE", "valueFrom": {"configMapKeyRef": {"name": "debug", "key": "backtrace"}}}
            ],
            "volumes": [{"name": "roots", "configMap": {"name": "roots"}}],
            "volumeMounts": [{"name": "roots", "mountPath": "/mnt/roots"}]
        },
        "inheritedMetadata": {"labels": {"example.com/cost-center": "7"}, "annotations": {"example.com/owner": "racks"}},
        "podDisruptionBudget": {"maxUnavailable": 2},
        "podMonitor": {"labels": {"release": "prometheus"}, "intervalSeconds": 15},
        "tls": {"mode": "SelfIssued"},
        "logLevel": "debug",
        "logFormat": "Text",
        "drainSeconds": 40,
        "upgrade": {"type": "OnDelete", "minReadySeconds": 3, "progressDeadlineSeconds": 60},
        "uploads": [{"prefix": "backup/", "overwrite": true, "from": ["192.0.2.0/24"]}],
        "sources": [
            {"name": "boot", "type": "ConfigMap", "configMap": {"name": "boot-files", "prefix": "pxe"}},
            {"name": "images", "type": "PersistentVolumeClaim", "persistentVolumeClaim": {"claimName": "images"}},
            {"name": "roots", "type": "Directory", "directory": {"path": "/mnt/roots", "prefix": "certificates"}},
            {"name": "kernel", "type": "Http", "http": {
                "url": "https://mirror.example/vmlinuz", "path": "vmlinuz", "bytesMax": "64Mi", "caConfigMapRef": {"name": "roots"},
                "sha256": "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
            }}
        ],
        "limits": {"sessionsMax": 10, "sessionsPerClientMax": 9, "blockSizeMax": 1468, "cacheBytesMax": "8Mi"}
    }));
    let children = children(
        &service,
        &BuildInputs {
            has_pod_monitors: true,
            ..inputs(5)
        },
    );
    expect_file!["snapshots/every-field.yaml"].assert_eq(&documents(&children));
}

#[test]
fn ephemeral_disk_goes_with_its_pod() {
    let service = service(serde_json::json!({"storage": {
        "type": "Ephemeral", "size": "300Mi", "whenDeleted": "Delete"
    }}));
    let children = children(&service, &inputs(1));
    let spec = &child(&children, "StatefulSet", "boot")["spec"];
    assert_eq!(spec.get("volumeClaimTemplates"), None);
    let volumes = spec["template"]["spec"]["volumes"].as_array().unwrap();
    let data = volumes.iter().find(|volume| volume["name"] == "data").unwrap();
    assert_eq!(data["emptyDir"]["sizeLimit"], "300Mi");
}

#[test]
fn labels_of_services_and_of_all_objects_replace_no_pod_and_take_none_of_the_operators() {
    let mut group = service(serde_json::json!({}));
    let before = children(&group, &inputs(3));
    // The schema refuses such a label, but a resource may be older than its rules.
    let labels = [("app.kubernetes.io/instance", "other"), ("team", "racks")];
    let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
    (group.metadata.labels, group.service.labels) = (labels.clone().into(), labels.into());
    let after = children(&group, &inputs(3));
    for (before, after) in before.iter().zip(&after) {
        let mut expected = before.body.clone();
        expected["metadata"]["labels"]["team"] = "racks".into();
        assert_eq!(after.body, expected);
    }
}

#[test]
fn volumes_stay_when_all_pods_go_and_the_pods_come_back_as_they_were() {
    let set = |spec, pods| {
        let group = service(spec);
        child(&children(&group, &inputs(pods)), "StatefulSet", "boot")["spec"].clone()
    };
    let storage = serde_json::json!({"whenDeleted": "Delete"});
    let awake = set(serde_json::json!({"storage": storage}), 3);
    let asleep = set(serde_json::json!({"hibernate": true}), 0);
    let retain = serde_json::json!({"whenDeleted": "Retain", "whenScaled": "Retain"});
    for set in [&awake, &asleep] {
        assert_eq!(set["persistentVolumeClaimRetentionPolicy"], retain);
    }
    assert_eq!(awake["template"], asleep["template"]);
}

#[test]
fn another_configuration_has_another_name_and_so_another_revision() {
    let (one, other) = (
        service(serde_json::json!({})),
        service(serde_json::json!({"logLevel": "debug"})),
    );
    let config_map = |service: &Validated| service.names.config_map(&service.config_hash);
    assert_ne!(config_map(&one), config_map(&other));
    let template = |service: &Validated| {
        child(&children(service, &inputs(3)), "StatefulSet", "boot")["spec"]["template"].to_string()
    };
    assert_ne!(template(&one), template(&other));
    // The pod template does not contain the number of members: scaling restarts no pod.
    let larger = service(serde_json::json!({"replicas": 5}));
    assert_eq!(template(&one), template(&larger));
}

#[test]
fn the_agent_reads_its_configuration() {
    let service = service(serde_json::json!({}));
    let read: operator_api::MemberConfig = serde_json::from_str(&service.config_text).unwrap();
    assert_eq!(read, service.agent);
}

fn leader(pod: &str, epoch: &str) -> LeaderEndpoint {
    LeaderEndpoint {
        pod: pod.to_owned(),
        pod_uid: format!("uid-of-{pod}"),
        node: "n1".to_owned(),
        addresses: vec!["10.1.0.7".to_owned(), "fd00::7".to_owned()],
        is_outdated: false,
        epoch: epoch.parse().unwrap(),
    }
}

#[test]
fn first_slice_is_empty_and_needs_repair_once_there_is_a_leader() {
    let service = service(serde_json::json!({}));
    let slice = leader_slice(&service, IpFamily::V4, None);
    expect_file!["snapshots/first-slice.yaml"].assert_eq(&serde_yaml::to_string(&slice).unwrap());
    let state = slice_state(&slice, &service, IpFamily::V4, &leader("boot-0", "1.1"));
    assert_eq!(state, SliceState::Wrong);
}

#[test]
fn slice_is_right_for_its_leader_and_for_later_ones_only() {
    let service = service(serde_json::json!({}));
    let now = leader("boot-1", "3.2");
    let slice = leader_slice(&service, IpFamily::V4, Some(&now));
    expect_file!["snapshots/slice.yaml"].assert_eq(&serde_yaml::to_string(&slice).unwrap());
    let state = |slice: &_, leader: &_| slice_state(slice, &service, IpFamily::V4, leader);
    assert_eq!(state(&slice, &now), SliceState::Right);
    // A later leader wrote the slice, and this operator has not heard of it yet.
    let former = leader("boot-0", "2.9");
    assert_eq!(state(&slice, &former), SliceState::Ahead(former.epoch));
    assert_eq!(state(&slice, &leader("boot-0", "3.3")), SliceState::Wrong);
    assert_eq!(state(&slice, &leader("boot-0", "10.1")), SliceState::Wrong);
    let edits: [fn(&mut k8s_openapi::api::discovery::v1::EndpointSlice); 6] = [
        |slice| slice.endpoints.clear(),
        |slice| slice.endpoints[0].addresses = vec!["10.9.9.9".to_owned()],
        |slice| slice.endpoints.push(slice.endpoints[0].clone()),
        |slice| slice.ports = None,
        |slice| slice.metadata.labels = None,
        |slice| slice.metadata.annotations = None,
    ];
    for (number, edit) in edits.into_iter().enumerate() {
        let mut edited = slice.clone();
        edit(&mut edited);
        assert_eq!(state(&edited, &now), SliceState::Wrong, "edit {number}");
    }
    let mut drains = slice.clone();
    drains.endpoints.push(slice.endpoints[0].clone());
    let leaving = drains.endpoints[1].conditions.get_or_insert_default();
    (leaving.ready, leaving.serving, leaving.terminating) = (Some(false), Some(true), Some(true));
    // The leader before this one drains.
    assert_eq!(state(&drains, &now), SliceState::Right);
    drains.endpoints.reverse();
    // The leader itself is not ready.
    assert_eq!(state(&drains, &now), SliceState::Wrong);
}

#[test]
fn services_that_ask_for_no_family_have_the_clusters() {
    let resource: TftpCluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "TftpCluster",
        "metadata": {"name": "boot", "namespace": "racks", "uid": "11111111-1111"}, "spec": {},
    }))
    .unwrap();
    let served_at = |host| {
        let settings = Settings {
            ip_family: IpFamily::of(host),
            ..settings()
        };
        let service = validate(&resource, &settings).unwrap();
        let operator_api::config::ServiceSettings::Tftp(tftp) = &service.agent.service else {
            panic!("{:?}", service.agent.service);
        };
        (service.service.slices.clone(), tftp.listen.to_string())
    };
    let ipv4 = (vec![IpFamily::V4], "0.0.0.0:6969".to_owned());
    assert_eq!(served_at(None), ipv4);
    assert_eq!(served_at(Some("10.96.0.1")), ipv4);
    assert_eq!(served_at(Some("api.example")), ipv4);
    assert_eq!(
        served_at(Some("fd00:96::1")),
        (vec![IpFamily::V6], "[::]:6969".to_owned())
    );
}

#[test]
fn slices_take_the_address_of_their_own_family() {
    let service = service(serde_json::json!({"service": {"ipFamilies": ["IPv4", "IPv6"]}}));
    let leader = leader("boot-1", "3.2");
    let address = |family| leader_slice(&service, family, Some(&leader)).endpoints[0].addresses[0].clone();
    assert_eq!(
        (address(IpFamily::V4), address(IpFamily::V6)),
        ("10.1.0.7".into(), "fd00::7".into())
    );
    let mut single = leader.clone();
    single.addresses.pop();
    // A pod without an address of a family has nothing to publish there.
    let slice = leader_slice(&service, IpFamily::V6, Some(&single));
    assert!(slice.endpoints.is_empty());
    let state = slice_state(&slice, &service, IpFamily::V6, &single);
    assert_eq!(state, SliceState::Right);
}

fn with_address() -> serde_json::Value {
    let addresses = ["fd00::100/64", "10.0.0.100/24"];
    serde_json::json!({"service": {"hostNetwork": true, "addresses": addresses, "interface": "eth1"}})
}

#[test]
fn members_that_hold_addresses_have_capabilities_and_the_port_of_clients() {
    let service = service(with_address());
    let config: serde_json::Value = serde_json::from_str(&service.config_text).unwrap();
    assert_eq!(config["addresses"][1], "10.0.0.100/24");
    assert_eq!(config["interface"], "eth1");
    assert_eq!(config["clientAddress"], "[fd00::100]:69");
    assert_eq!(config["service"]["listen"], "[::]:69");
    let objects = children(&service, &inputs(3));
    let pod = &child(&objects, "StatefulSet", "boot")["spec"]["template"]["spec"];
    let container = &pod["containers"][0];
    assert_eq!(container["ports"][0]["containerPort"], 69);
    assert_eq!(
        container["securityContext"],
        serde_json::json!({
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "runAsNonRoot": false,
            "runAsUser": 0,
            "capabilities": {"add": ["NET_ADMIN", "NET_RAW", "NET_BIND_SERVICE", "SETUID"], "drop": ["ALL"]},
        })
    );
}

/// Why a TftpCluster with this specification is refused.
fn refused(spec: &serde_json::Value) -> String {
    let resource: TftpCluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "TftpCluster",
        "metadata": {"name": "boot", "namespace": "racks", "uid": "1"}, "spec": spec,
    }))
    .unwrap();
    validate(&resource, &settings()).unwrap_err().to_string()
}

#[test]
fn port_of_clients_at_an_address_is_not_one_of_the_members_own() {
    let mut spec = with_address();
    spec["service"]["port"] = 9400.into();
    let refused = refused(&spec);
    assert!(
        refused.starts_with("`service.port` is 9400: choose another one"),
        "{refused}"
    );
}

#[test]
fn address_in_two_networks_is_refused() {
    let mut spec = with_address();
    spec["service"]["addresses"] = serde_json::json!(["10.0.0.100/24", "10.0.0.100/25"]);
    assert!(refused(&spec).starts_with("`service.addresses` names 10.0.0.100 twice"));
}

#[test]
fn slice_names_the_address_that_follows_the_leader() {
    let group = service(with_address());
    let now = leader("boot-1", "3.2");
    let slice = leader_slice(&group, IpFamily::V4, Some(&now));
    assert_eq!(slice.endpoints[0].addresses, ["10.0.0.100"]);
    let state = |slice: &_, leader: &_| slice_state(slice, &group, IpFamily::V4, leader);
    assert_eq!(state(&slice, &now), SliceState::Right);
    // This leader's pod has no such address yet, and another port.
    let before = leader_slice(&service(serde_json::json!({})), IpFamily::V4, Some(&now));
    assert_eq!(state(&before, &now), SliceState::Wrong);
    let outdated = LeaderEndpoint {
        is_outdated: true,
        ..now
    };
    assert_eq!(state(&before, &outdated), SliceState::Right);
}

#[test]
fn files_over_http_have_a_port_that_leads_to_every_member() {
    let mut spec = serde_json::json!({
        "http": {"listDirectories": true, "tls": {"secretRef": {"name": "web"}}, "usersSecretRef": {"name": "phones"}},
        "names": [{"pattern": "^srv/tftp/", "to": [""], "users": ["*"]}],
        "mapFile": {"name": "map", "key": "tftpd.map"},
        "caches": [{"name": "harbour"}],
    });
    let group = service(spec.clone());
    for pods in group.sets() {
        let config: serde_json::Value = serde_json::from_str(&pods.config_text).unwrap();
        let service = &config["service"];
        assert_eq!(service["http"]["listen"], "0.0.0.0:8069");
        assert_eq!(
            service["http"]["tls"]["certFile"],
            "/etc/quorate/client-tls/tls.crt"
        );
        assert_eq!(service["names"][0]["pattern"], "^srv/tftp/");
        assert_eq!(service["mapFile"], "/etc/quorate/names/map");
        assert_eq!(service["usersFile"], "/etc/quorate/users/users");
        let mounts: Vec<_> = pods
            .mounts
            .iter()
            .map(|mount| mount.volume.name.as_str())
            .collect();
        assert_eq!(mounts, ["map-file", "client-tls", "users"]);
    }
    let objects = children(&group, &inputs(3));
    let ports = |name| {
        let service = objects
            .iter()
            .find(|child| child.api.kind == "Service" && child.name == name);
        let ports = service.unwrap().body["spec"]["ports"].as_array().unwrap().clone();
        let ports = ports.iter();
        let ports: Vec<_> = ports
            .map(|port| format!("{} {} {}", port["name"], port["port"], port["targetPort"]))
            .collect();
        ports.join(", ").replace('"', "")
    };
    assert_eq!(ports("boot"), "tftp 69 6969, http 443 8069");
    assert_eq!(ports("boot-read"), "admin 9400 admin, http 443 8069");
    let pod = &child(&objects, "StatefulSet", "boot")["spec"]["template"]["spec"];
    let container_ports = pod["containers"][0]["ports"].as_array().unwrap();
    assert_eq!(container_ports.len(), 4, "{container_ports:?}");

    // With a virtual IP, no node translates the port.
    spec["http"] = serde_json::json!({"port": 8080});
    assert!(refused(&spec).contains("`http.usersSecretRef`"));
    spec["names"] = serde_json::json!([]);
    spec["service"] = with_address()["service"].clone();
    let config: serde_json::Value = serde_json::from_str(&service(spec.clone()).config_text).unwrap();
    assert_eq!(config["service"]["http"]["listen"], "[::]:8080");
    spec["http"]["port"] = 7400.into();
    assert!(refused(&spec).starts_with("`http.port` is 7400: choose another one"));
}

#[test]
fn members_of_a_key_value_store_have_a_port_beside_the_leaders() {
    let resource: KvCluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": "KvCluster",
        "metadata": {"name": "settings", "namespace": "racks", "uid": "11111111-1111", "generation": 1},
        "spec": {"limits": {"valueBytesMax": "64Ki", "connectionsMax": 7}},
    }))
    .unwrap();
    let service = validate(&resource, &settings()).unwrap();
    let operator_api::config::ServiceSettings::Kv(kv) = &service.agent.service else {
        panic!("{:?}", service.agent.service);
    };
    assert_eq!(
        (kv.limits.value_bytes_max.0, kv.limits.connections_max),
        (65_536, 7)
    );
    assert_eq!((kv.listen.port(), kv.member_listen.port()), (2390, 2391));
    let children = children(&service, &inputs(3));
    let routed_pod = |name: &str, port: &str| {
        let object = children
            .iter()
            .find(|child| child.api.kind == "Service" && child.name == name)
            .unwrap();
        let ports = object.body["spec"]["ports"].as_array().unwrap();
        let port = ports.iter().find(|found| found["name"] == port).unwrap();
        (port["port"].clone(), port["targetPort"].clone())
    };
    // The leader's own port is closed during a leader change, so the Service targets the port that every member keeps
    // open.
    assert_eq!(routed_pod("settings", "kv"), (2390.into(), 2391.into()));
    assert_eq!(routed_pod("settings-read", "kv"), (2390.into(), 2391.into()));
    let pod = child(&children, "StatefulSet", "settings");
    let ports = pod["spec"]["template"]["spec"]["containers"][0]["ports"].to_string();
    assert!(ports.contains("2390") && ports.contains("2391"), "{ports}");
    let policy = child(&children, "NetworkPolicy", "settings").to_string();
    assert!(policy.contains("2390") && policy.contains("2391"), "{policy}");
}

/// A TFTP server with edge caches at two sites.
fn with_caches() -> Validated {
    service(serde_json::json!({
        "image": "registry.example/agent:9",
        "tls": {"mode": "SelfIssued"},
        "service": {"port": 1069},
        "durability": "Relaxed",
        "uploads": [{"prefix": "backup/"}],
        "sources": [{"name": "boot", "type": "ConfigMap", "configMap": {"name": "boot-files"}}],
        "limits": {"blockSizeMax": 1468},
        "caches": [
            {
                "name": "harbour",
                "replicas": 2,
                "scheduling": {"nodeSelector": {"site": "harbour"}, "tolerations": [{"operator": "Exists", "key": "remote"}]},
                "prefixes": ["/phones/", "boot/"],
                "rate": "256Ki",
                "storage": {"size": "4Gi", "whenDeleted": "Delete"},
            },
            {"name": "pier", "budget": "100Mi", "storage": {"type": "Ephemeral", "size": "256Mi", "whenDeleted": "Delete"}},
        ],
    }))
}

#[test]
fn caches_at_a_site_become_these_objects() {
    let group = with_caches();
    expect_file!["snapshots/caches.yaml"].assert_eq(&documents(&caches(&group.caches[0], &inputs(2))));
    let read = |caches: &Validated| -> operator_api::MemberConfig {
        let read = serde_json::from_str(&caches.config_text).unwrap();
        assert_eq!(read, caches.agent);
        read
    };
    let budgets = group
        .caches
        .iter()
        .map(|caches| read(caches).cache.unwrap().limits.budget);
    let budgets: Vec<_> = budgets.map(|budget| budget.unwrap().to_string()).collect();
    assert_eq!(budgets, ["3Gi", "100Mi"]);
}

/// Every label selector in an object, with the path that leads to it.
fn selectors(path: &str, value: &serde_json::Value, found: &mut Vec<(String, serde_json::Value)>) {
    let fields = value.as_object().into_iter().flatten();
    for (name, below) in fields {
        let path = format!("{path}.{name}");
        // A Service has the labels directly in its selector.
        if name == "matchLabels" || (name == "selector" && below.get("matchLabels").is_none()) {
            found.push((path, below.clone()));
        } else {
            selectors(&path, below, found);
        }
    }
    for below in value.as_array().into_iter().flatten() {
        selectors(path, below, found);
    }
}

#[test]
fn caches_are_never_taken_for_members() {
    let group = with_caches();
    let inputs = BuildInputs {
        has_pod_monitors: true,
        ..inputs(3)
    };
    let members = children(&group, &inputs);
    let labels_of_pods = |objects: &[Child]| {
        let set = child(objects, "StatefulSet", "boot");
        set["spec"]["template"]["metadata"]["labels"].clone()
    };
    let selects = |selector: &serde_json::Value, labels: &serde_json::Value| {
        let wanted = selector.as_object().unwrap();
        wanted.iter().all(|(name, value)| labels.get(name) == Some(value))
    };
    let member = labels_of_pods(&members);
    for site in &group.caches {
        let objects = caches(site, &inputs);
        let cache = labels_of_pods(&objects);
        // Users select the members by one of these labels alone.
        for label in ["app.kubernetes.io/component", "app.kubernetes.io/instance"] {
            assert_ne!(member[label], cache[label]);
        }
        let check = |objects: &[Child], own: &serde_json::Value, other: &serde_json::Value| {
            let mut found = Vec::new();
            for object in objects {
                selectors(
                    &format!("{} {}", object.api.kind, object.name),
                    &object.body,
                    &mut found,
                );
            }
            // Members admit caches at the peer port, so the NetworkPolicy's sources do select them.
            found.retain(|(path, _)| !path.contains(".from.") && !path.starts_with("PodMonitor"));
            assert!(found.len() > 3, "{found:?}");
            for (path, selector) in &found {
                assert!(
                    selects(selector, own) && !selects(selector, other),
                    "{path}: {selector}"
                );
            }
        };
        check(&members, &member, &cache);
        check(&objects, &cache, &member);
        let policy = child(&members, "NetworkPolicy", "boot");
        let peers = policy["spec"]["ingress"][2]["from"].as_array().unwrap();
        let lets_in = |peer: &serde_json::Value| selects(&peer["podSelector"]["matchLabels"], &cache);
        assert!(peers.iter().any(lets_in), "{peers:?}");
        let monitored = &child(&members, "PodMonitor", "boot")["spec"]["selector"];
        let expressions = monitored["matchExpressions"].as_array().unwrap();
        for labels in [&member, &cache] {
            assert!(selects(&monitored["matchLabels"], labels), "{monitored}");
            for wanted in expressions {
                let values = wanted["values"].as_array().unwrap();
                assert!(
                    values.contains(&labels[wanted["key"].as_str().unwrap()]),
                    "{monitored}"
                );
            }
        }
    }
}

#[test]
fn stateful_set_keeps_its_volume_size_until_it_is_recreated() {
    let service = service(serde_json::json!({"storage": {"size": "8Gi"}}));
    let size_of = |inputs: &BuildInputs| {
        let children = children(&service, inputs);
        let templates = &child(&children, "StatefulSet", "boot")["spec"]["volumeClaimTemplates"];
        templates[0]["spec"]["resources"]["requests"]["storage"].clone()
    };
    assert_eq!(size_of(&inputs(3)), "8Gi");
    let standing = BuildInputs {
        volume_size: Some(Quantity("2Gi".to_owned())),
        ..inputs(3)
    };
    assert_eq!(size_of(&standing), "2Gi");
    let between = BuildInputs {
        skips_stateful_set: true,
        ..inputs(3)
    };
    assert!(
        children(&service, &between)
            .iter()
            .all(|child| child.api.kind != "StatefulSet")
    );
}

#[test]
fn store_mounts_its_tokens_and_certificate() {
    let resource: KvCluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": "KvCluster",
        "metadata": {"name": "settings", "namespace": "racks", "uid": "3"},
        "spec": {
            "tokens": {"secretRef": {"name": "access"}},
            "clientTls": {"secretRef": {"name": "front"}, "clientCaSecretRef": {"name": "client-cas"}},
        },
    }))
    .unwrap();
    let service = validate(&resource, &settings()).unwrap();
    let objects = children(&service, &inputs(3));
    let pod = &child(&objects, "StatefulSet", "settings")["spec"]["template"]["spec"];
    let volumes = pod["volumes"].as_array().unwrap();
    for (volume, secret) in [
        ("tokens", "access"),
        ("client-tls", "front"),
        ("client-ca", "client-cas"),
    ] {
        let found = volumes.iter().find(|found| found["name"] == volume).unwrap();
        assert_eq!(found["secret"]["secretName"], secret);
    }
    let config: serde_json::Value = serde_json::from_str(&service.config_text).unwrap();
    assert_eq!(config["service"]["tokensFile"], "/etc/quorate/tokens/tokens.json");
    assert_eq!(
        config["service"]["tls"]["keyFile"],
        "/etc/quorate/client-tls/tls.key"
    );
    assert_eq!(config["service"]["clientCaFile"], "/etc/quorate/client-ca/ca.crt");
}

#[test]
fn caches_of_a_store_know_its_tokens_and_not_its_backup() {
    let resource: KvCluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": "KvCluster",
        "metadata": {"name": "settings", "namespace": "racks", "uid": "3"},
        "spec": {
            "tls": {"mode": "SelfIssued"},
            "tokens": {"secretRef": {"name": "access"}},
            "restoreFrom": {"type": "Upload"},
            "limits": {"storageBytesMax": "64Mi"},
            "caches": [{"name": "harbour", "replicas": 2, "prefixes": ["phones/"]}],
        },
    }))
    .unwrap();
    let store = validate(&resource, &settings()).unwrap();
    let [harbour] = store.caches.as_slice() else {
        panic!("{} places", store.caches.len());
    };
    let objects = caches(harbour, &inputs(2));
    let service = child(&objects, "Service", "settings-cache-harbour");
    assert_eq!(service["spec"]["ports"][0]["targetPort"], 2390);
    let pod = &child(&objects, "StatefulSet", "settings-cache-harbour")["spec"]["template"]["spec"];
    let volumes: Vec<_> = pod["volumes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|volume| &volume["name"])
        .collect();
    assert!(volumes.iter().any(|name| *name == "tokens"), "{volumes:?}");
    let config: operator_api::MemberConfig = serde_json::from_str(&harbour.config_text).unwrap();
    assert_eq!((config.restore_from, config.accepts_backup), (None, false));
    let cache = config.cache.unwrap();
    assert_eq!((cache.members.len(), cache.near.len()), (3, 0));
    assert_eq!(cache.limits.budget.unwrap().to_string(), "64Mi");
}

fn hub(spec: serde_json::Value) -> Validated {
    let resource: AdcHub = serde_json::from_value(serde_json::json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": "AdcHub",
        "metadata": {"name": "lounge", "namespace": "talk", "uid": "22222222-2222"},
        "spec": spec,
    }))
    .unwrap();
    validate(&resource, &settings()).unwrap()
}

#[test]
fn hub_is_reached_at_every_member_or_at_its_leader() {
    let every = hub(serde_json::json!({}));
    let objects = children(&every, &inputs(3));
    let named = |objects: &[Child], name: &str| {
        let services = objects.iter().filter(|child| child.api.kind == "Service");
        let mut found = services.filter(|child| child.name == name);
        found.next().map(|child| child.body["spec"].clone())
    };
    let selector = named(&objects, "lounge").unwrap()["selector"].clone();
    assert_eq!(selector["app.kubernetes.io/instance"], "lounge");
    assert_eq!(named(&objects, "lounge-leader").unwrap().get("selector"), None);
    let slice = leader_slice(&every, IpFamily::V4, None);
    let label = "kubernetes.io/service-name";
    assert_eq!(slice.metadata.labels.unwrap()[label], "lounge-leader");

    let leader = hub(serde_json::json!({"frontends": "Leader"}));
    let objects = children(&leader, &inputs(3));
    assert_eq!(named(&objects, "lounge").unwrap().get("selector"), None);
    assert_eq!(named(&objects, "lounge-leader"), None);
    let slice = leader_slice(&leader, IpFamily::V4, None);
    assert_eq!(slice.metadata.labels.unwrap()[label], "lounge");
}

#[test]
fn hub_mounts_its_users_and_certificate() {
    let service = hub(serde_json::json!({
        "registeredUsers": {"secretRef": {"name": "people"}},
        "clientTls": {"secretRef": {"name": "front"}},
    }));
    let objects = children(&service, &inputs(3));
    let pod = &child(&objects, "StatefulSet", "lounge")["spec"]["template"]["spec"];
    let volumes = pod["volumes"].as_array().unwrap();
    for (volume, secret) in [("users", "people"), ("client-tls", "front")] {
        let found = volumes.iter().find(|found| found["name"] == volume).unwrap();
        assert_eq!(found["secret"]["secretName"], secret);
    }
    let config: serde_json::Value = serde_json::from_str(&service.config_text).unwrap();
    assert_eq!(config["service"]["usersFile"], "/etc/quorate/users/users.json");
    assert_eq!(
        config["service"]["tls"]["certFile"],
        "/etc/quorate/client-tls/tls.crt"
    );
    assert_eq!(
        config["service"]["passwordKeyFile"],
        "/etc/quorate/token/password-key"
    );
    let secret = token_secret(&service, "t", Some("k"));
    assert_eq!(secret.data.unwrap()["password-key"].0, b"k");
}

#[test]
fn key_for_passwords_outlives_the_hub_as_its_volumes_do() {
    let service = hub(serde_json::json!({}));
    assert!(service.storage.is_kept());
    let secret = password_key_secret(&service, "k");
    assert_eq!(secret.metadata.owner_references, None);
    assert_eq!(secret.metadata.name.as_deref(), Some("lounge-password-key"));
    assert_eq!(secret.data.unwrap()[crate::names::PASSWORD_KEY].0, b"k");
}

#[test]
fn pods_that_a_former_operator_annotated_are_not_replaced() {
    let inputs = BuildInputs {
        pods_certificates: Some("a".to_owned()),
        ..inputs(3)
    };
    let children = children(&service(serde_json::json!({})), &inputs);
    let set = child(&children, "StatefulSet", "boot");
    let pods = &set["spec"]["template"]["metadata"]["annotations"];
    assert_eq!(pods["quorate.dev/certificates"], "a");
    // The next reconcile finds the annotation on the StatefulSet.
    assert_eq!(
        set["metadata"]["annotations"]["quorate.dev/pods-certificates"],
        "a"
    );
}
