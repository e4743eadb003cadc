//! Draws random requests for etcd's JSON gateway. They use few names, so that most of them meet each other's effects.

use data_encoding::BASE64;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

pub(super) const ROOT: &str = "root";
pub(super) const PASSWORD: &str = "pw";
/// Its bcrypt hash with the lowest cost, in base64, which makes logins fast.
pub(super) const HASHED: &str =
    "JDJhJDA0JHF1b3JhdGVxdW9yYXRlcXVvcmF0ZXV4RzV2SmI1bE9qVTVRQWRDOXZIWVh4UGtockVTVWJx";
pub(super) const USERS: [&str; 4] = ["ann", "bob", "eve", ROOT];
pub(super) const ALARMS: [&str; 2] = ["NOSPACE", "CORRUPT"];
const ROLES: [&str; 4] = ["one", "two", "three", ROOT];
/// At most twelve, for which Go's sort is stable.
const KEYS: [&str; 7] = ["a", "a/1", "a/2", "b", "c", "c\0", "d"];
/// The keys of permissions. No two start at the same key: etcd may then keep a permission that a grant should replace.
const PERMITTED: [(&str, &str); 8] = [
    ("\0", "\0"),
    ("a", "b"),
    ("a/", "a0"),
    ("a/2", ""),
    ("b", "c"),
    ("c", ""),
    ("c\0", "\0"),
    ("e", "d"),
];

/// The path below `/v3/`, and the body.
pub(super) type Request = (&'static str, Value);

pub(super) struct Requests {
    rng: StdRng,
    /// The stores' current revision.
    pub(super) revision: i64,
}

fn bytes(text: &str) -> String {
    BASE64.encode(text.as_bytes())
}

impl Requests {
    pub(super) fn new(seed: u64) -> Self {
        let rng = StdRng::seed_from_u64(seed);
        Self { rng, revision: 1 }
    }

    pub(super) fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_ratio(percent, 100)
    }

    pub(super) fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.rng.random_range(0..among.len())]
    }

    /// A recent revision, or the next one.
    fn revision(&mut self) -> i64 {
        (self.revision + self.rng.random_range(-12..=1)).max(1)
    }

    /// `value` in `percent` of the cases, and otherwise 0.
    fn sometimes(&mut self, percent: u32, value: impl FnOnce(&mut Self) -> i64) -> i64 {
        if self.chance(percent) { value(self) } else { 0 }
    }

    fn lease(&mut self) -> i64 {
        self.rng.random_range(1..=4)
    }

    fn value(&mut self) -> String {
        bytes(self.pick(&["x", "y", "z"]))
    }

    /// An object with `key`, `range_end` and the fields of `rest`.
    fn on_keys(&mut self, mut rest: Value) -> Value {
        let (key, end) = match self.rng.random_range(0..100) {
            0..50 => (self.pick(&KEYS), ""),
            50..65 => (self.pick(&KEYS), "\0"),
            65..85 => (self.pick(&KEYS), self.pick(&KEYS)),
            _ => self.pick(&PERMITTED),
        };
        // A write with a reversed range could succeed in only one store. See `Requests::reversed_range`.
        let (key, end) = if end > "\0" && end < key {
            (end, key)
        } else {
            (key, end)
        };
        (rest["key"], rest["range_end"]) = (bytes(key).into(), bytes(end).into());
        rest
    }

    fn range(&mut self) -> Value {
        // With a target but no order, etcd applies the limit before it sorts.
        let (order, target) = match self.chance(30) {
            true => (self.rng.random_range(1..=2), self.rng.random_range(0..5)),
            false => (0, 0),
        };
        let mut range = json!({
            "sort_order": order, "sort_target": target, "limit": self.pick(&[0, 0, 1, 2]), "serializable": self.chance(20),
            "keys_only": self.chance(15), "count_only": self.chance(10), "revision": self.sometimes(25, Self::revision),
        });
        for filter in ["min_mod", "max_mod", "min_create", "max_create"] {
            range[format!("{filter}_revision")] = self.sometimes(5, Self::revision).into();
        }
        self.on_keys(range)
    }

    /// A range that ends before its key. Whether etcd permits it depends on the shape of its tree of permissions.
    fn reversed_range(&mut self) -> Value {
        json!({"key": bytes(self.pick(&KEYS[1..])), "range_end": bytes(KEYS[0])})
    }

    fn put(&mut self) -> Value {
        let ignores_value = self.chance(8);
        let value = (!ignores_value || self.chance(10)).then(|| self.value());
        json!({
            "key": bytes(self.pick(&KEYS)), "value": value.unwrap_or_default(), "lease": self.sometimes(25, Self::lease),
            "prev_kv": self.chance(30), "ignore_value": ignores_value, "ignore_lease": self.chance(8),
        })
    }

    fn delete(&mut self) -> Value {
        let delete = json!({"prev_kv": self.chance(40)});
        self.on_keys(delete)
    }

    fn compare(&mut self) -> Value {
        let (target, field, operand) = match self.rng.random_range(0..5) {
            0 => ("VERSION", "version", self.rng.random_range(0..3).into()),
            1 => (
                "CREATE",
                "create_revision",
                self.sometimes(70, Self::revision).into(),
            ),
            2 => ("MOD", "mod_revision", self.sometimes(70, Self::revision).into()),
            3 => ("LEASE", "lease", self.sometimes(50, Self::lease).into()),
            _ => ("VALUE", "value", Value::from(self.value())),
        };
        let compare = json!({"target": target, field: operand, "result": self.rng.random_range(0..4)});
        self.on_keys(compare)
    }

    fn some(&mut self, count_max: usize, mut draw: impl FnMut(&mut Self) -> Value) -> Vec<Value> {
        (0..self.rng.random_range(0..=count_max))
            .map(|_| draw(self))
            .collect()
    }

    fn txn(&mut self, depth: u32) -> Value {
        let step = |this: &mut Self| match this.rng.random_range(0..10) {
            0..4 => json!({"request_put": this.put()}),
            4..7 => json!({"request_delete_range": this.delete()}),
            7 if depth > 0 => json!({"request_txn": this.txn(depth - 1)}),
            _ => json!({"request_range": this.range()}),
        };
        json!({"compare": self.some(1, Self::compare), "success": self.some(3, step), "failure": self.some(1, step)})
    }

    /// etcd 3.7.4 crashes if a put keeps the value or lease of a key that an open-ended delete has just removed.
    fn txn_that_etcd_survives(&mut self) -> Value {
        loop {
            let txn = self.txn(2);
            let text = txn.to_string();
            let may_delete = text.contains("request_delete_range") && text.contains(r#""range_end":"AA==""#);
            let keeps = text.contains(r#""ignore_value":true"#) || text.contains(r#""ignore_lease":true"#);
            if !(may_delete && keeps) {
                return txn;
            }
        }
    }

    pub(super) fn watch(&mut self) -> Value {
        let filters = self.pick(&[&[][..], &[], &["NOPUT"], &["NODELETE"]]);
        let start = match self.chance(3) {
            true => -1,
            false => self.sometimes(50, Self::revision),
        };
        let watch = json!({"start_revision": start, "prev_kv": self.chance(70), "filters": filters});
        self.on_keys(watch)
    }

    /// A request that changes neither rights nor the history, and so cannot end a watch.
    pub(super) fn ordinary(&mut self) -> Request {
        match self.rng.random_range(0..100) {
            0 => ("kv/range", self.reversed_range()),
            1..16 => ("kv/range", self.range()),
            16..38 => ("kv/put", self.put()),
            38..44 => ("kv/deleterange", self.delete()),
            44..68 => ("kv/txn", self.txn_that_etcd_survives()),
            68..74 => {
                let ttl = self.pick(&[5000, 6000, 7000, 9_000_000_001_i64]);
                ("lease/grant", json!({"ID": self.lease(), "TTL": ttl}))
            }
            74..77 => ("lease/revoke", json!({"ID": self.lease()})),
            77..81 => ("lease/keepalive", json!({"ID": self.lease()})),
            81..85 => (
                "lease/timetolive",
                json!({"ID": self.lease(), "keys": self.chance(70)}),
            ),
            85..88 => ("lease/leases", json!({})),
            88..90 => ("auth/user/get", json!({"name": self.pick(&USERS)})),
            90..93 => ("auth/role/get", json!({"role": self.pick(&ROLES)})),
            93..95 => ("maintenance/alarm", json!({"alarm": self.rng.random_range(0..3)})),
            _ => {
                let of_users = ["auth/status", "auth/status", "auth/user/list", "auth/role/list"];
                let of_members = ["maintenance/status", "maintenance/hashkv", "cluster/member/list"];
                (self.pick(&[&of_users[..], &of_members].concat()), json!({}))
            }
        }
    }

    /// A change of users, roles, alarms or the history.
    pub(super) fn administrative(&mut self) -> Request {
        let (user, role, (key, end)) = (self.pick(&USERS), self.pick(&ROLES), self.pick(&PERMITTED));
        // Few users should get the role `root`, which passes every check.
        let granted = if self.chance(80) {
            self.pick(&ROLES[..3])
        } else {
            role
        };
        let (key, end) = (bytes(key), bytes(end));
        match self.rng.random_range(0..100) {
            0..8 => {
                let options = json!({"no_password": user != ROOT && self.chance(10)});
                (
                    "auth/user/add",
                    json!({"name": user, "password": PASSWORD, "options": options}),
                )
            }
            8..10 => ("auth/user/delete", json!({"name": user})),
            10..16 => (
                "auth/user/changepw",
                json!({"name": user, "hashedPassword": HASHED}),
            ),
            16..31 => ("auth/user/grant", json!({"user": user, "role": granted})),
            31..38 => ("auth/user/revoke", json!({"name": user, "role": role})),
            38..46 => ("auth/role/add", json!({"name": role})),
            46..48 => ("auth/role/delete", json!({"role": role})),
            48..73 => {
                let permission = json!({"permType": self.pick(&[0, 1, 2, 2]), "key": key, "range_end": end});
                ("auth/role/grant", json!({"name": role, "perm": permission}))
            }
            73..83 => (
                "auth/role/revoke",
                json!({"role": role, "key": key, "range_end": end}),
            ),
            83..85 => ("auth/enable", json!({})),
            85..87 => ("auth/disable", json!({})),
            87..93 => (
                "kv/compaction",
                json!({"revision": self.revision(), "physical": true}),
            ),
            93..94 => ("maintenance/defragment", json!({})),
            _ => {
                let (action, alarm) = (
                    self.pick(&["ACTIVATE", "DEACTIVATE"]),
                    self.rng.random_range(0..3),
                );
                (
                    "maintenance/alarm",
                    json!({"action": action, "alarm": alarm, "memberID": 77}),
                )
            }
        }
    }
}
