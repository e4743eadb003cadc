//! Makes up the request that a device would send for a template, from a rule's pattern and the device's key. Pure.

use std::net::IpAddr;

use regex_lite::Regex;
use regex_syntax::hir::{Class, Hir, HirKind};
use serde::{Deserialize, Serialize};

use crate::rules::names::named_groups;
use crate::rules::template::TemplateRequest;
use crate::rules::template::table::parse_mac;

/// Maximum length of a made-up name in bytes, as for a real one.
const NAME_BYTES_MAX: usize = 512;

/// How clients reach a template.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Route {
    /// The pattern of the rule that leads to the template.
    pub(crate) pattern: String,
    /// The only name that leads there, if the rule keeps names.
    pub(crate) name: Option<String>,
    /// An address that the rule applies to.
    pub(crate) client: IpAddr,
}

/// A made-up request.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) request: TemplateRequest,
    pub(super) groups: Vec<(String, String)>,
}

/// The requests of one [`Route`].
#[derive(Debug)]
pub(super) struct Requests {
    pattern: Regex,
    client: IpAddr,
    /// A name that matches the pattern.
    parts: Vec<Part>,
    /// The query parameters that the template looks for. A device sends its key in each.
    pub(super) parameters: Vec<String>,
}

#[derive(Debug)]
struct Part {
    text: String,
    may_hold_key: bool,
}

impl Requests {
    /// `None` if no name is found that matches the pattern.
    pub(super) fn new(route: &Route) -> Option<Self> {
        let (pattern, mut parts) = (Regex::new(&route.pattern).ok()?, Vec::new());
        if let Some(name) = &route.name {
            push(&mut parts, name.clone(), false);
        } else {
            let mut parser = regex_syntax::ParserBuilder::new()
                .unicode(false)
                .utf8(false)
                .build();
            add_parts(
                &parser.parse(&route.pattern).ok()?,
                pattern.captures_len() == 1,
                &mut parts,
            );
        }
        let requests = Self {
            pattern,
            client: route.client,
            parts,
            parameters: Vec::new(),
        };
        requests
            .pattern
            .is_match(&requests.example().concat())
            .then_some(requests)
    }

    /// Whether all clients request the same name.
    pub(super) fn has_one_name(&self) -> bool {
        self.parts.iter().all(|part| !part.may_hold_key)
    }

    /// The request of a device that no table lists.
    pub(super) fn of_stranger(&self) -> Request {
        self.request(&self.example().concat(), self.client, "1")
    }

    /// The request of a device, and whether its name depends on the device. `alias` is another key of its row.
    pub(super) fn of(&self, key: &str, alias: Option<&str>) -> (Request, bool) {
        let (mut name, spellings, mut is_named) = (self.example(), spellings(key, alias), false);
        for (index, part) in self
            .parts
            .iter()
            .enumerate()
            .filter(|(_, part)| part.may_hold_key)
        {
            let fits = |spelling: &String| {
                name[index].clone_from(spelling);
                let whole = name.concat();
                self.pattern
                    .find(&whole)
                    .is_some_and(|found| found.len() == whole.len())
            };
            if spellings.iter().any(fits) {
                is_named = true;
            } else {
                name[index].clone_from(&part.text);
            }
        }
        let client = address(key, alias).unwrap_or(self.client);
        (self.request(&name.concat(), client, key), is_named)
    }

    fn example(&self) -> Vec<String> {
        self.parts.iter().map(|part| part.text.clone()).collect()
    }

    fn request(&self, name: &str, client: IpAddr, key: &str) -> Request {
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(self.parameters.iter().map(|parameter| (parameter, key)));
        let server = if client.is_ipv4() {
            IpAddr::from([127, 0, 0, 1])
        } else {
            std::net::Ipv6Addr::LOCALHOST.into()
        };
        let matched = self.pattern.captures(name);
        Request {
            request: TemplateRequest {
                query: query.finish(),
                ..TemplateRequest::new(name, client, Some(server))
            },
            groups: matched.map_or_else(Vec::new, |matched| named_groups(&self.pattern, &matched)),
        }
    }
}

/// The device's IP address, if a table finds its row by that.
pub(super) fn address(key: &str, alias: Option<&str>) -> Option<IpAddr> {
    key.parse().ok().or_else(|| alias?.parse().ok())
}

/// How a name may spell a key.
fn spellings(key: &str, alias: Option<&str>) -> Vec<String> {
    let mut spellings = Vec::new();
    if let Some(digits) = parse_mac(key).map(|mac| hex::encode(mac.0)) {
        for (length, separator) in [(12, ""), (2, "-"), (2, ":"), (4, ".")] {
            let groups = (0..12)
                .step_by(length)
                .map(|start| &digits[start..start + length]);
            let lower = Vec::from_iter(groups).join(separator);
            spellings.extend([lower.clone(), lower.to_uppercase()]);
        }
    }
    let others = [key].into_iter().chain(alias).filter(|text| !text.is_empty());
    spellings.extend(others.map(str::to_owned));
    spellings
}

fn push(parts: &mut Vec<Part>, text: String, may_hold_key: bool) {
    parts.push(Part { text, may_hold_key });
}

/// Appends the parts of a text that matches `pattern`. A key may stand in each innermost group. In a pattern that
/// `has_no_groups` it may stand in each repetition.
fn add_parts(pattern: &Hir, has_no_groups: bool, parts: &mut Vec<Part>) {
    let has_group = |inner: &Hir| inner.properties().explicit_captures_len() > 0;
    match pattern.kind() {
        HirKind::Capture(group) if is_named(&group.sub) || group.name.is_none() && has_group(&group.sub) => {
            add_parts(&group.sub, has_no_groups, parts);
        }
        HirKind::Capture(group) => push(parts, example(&group.sub), true),
        HirKind::Repetition(repeated) if is_named(&repeated.sub) && repeated.min <= 1 => {
            add_parts(&repeated.sub, has_no_groups, parts);
        }
        HirKind::Repetition(repeated) => {
            push(parts, example(pattern), has_no_groups && repeated.max != Some(1))
        }
        HirKind::Concat(all) => all
            .iter()
            .for_each(|inner| add_parts(inner, has_no_groups, parts)),
        HirKind::Alternation(choices) => {
            if let Some(choice) = choices
                .iter()
                .find(|choice| has_group(choice))
                .or(choices.first())
            {
                add_parts(choice, has_no_groups, parts);
            }
        }
        // A dot that is not repeated most likely stands for itself.
        HirKind::Class(class) if contains(class, b'.') => push(parts, ".".to_owned(), false),
        _ => push(parts, example(pattern), false),
    }
}

/// Whether `pattern` has a named group.
fn is_named(pattern: &Hir) -> bool {
    matches!(pattern.kind(), HirKind::Capture(group) if group.name.is_some())
        || pattern.kind().subs().iter().any(is_named)
}

/// A short text that matches `pattern`.
fn example(pattern: &Hir) -> String {
    let mut text = match pattern.kind() {
        HirKind::Empty | HirKind::Look(_) => String::new(),
        HirKind::Literal(literal) => String::from_utf8_lossy(&literal.0).into_owned(),
        HirKind::Class(class) => {
            let mut choices = (b'1'..=b'9').chain(b'a'..=b'z').chain(b' '..=b'~');
            String::from_iter(choices.find(|choice| contains(class, *choice)).map(char::from))
        }
        HirKind::Repetition(repeated) => {
            let count = repeated.min.max(u32::from(repeated.max.is_none()));
            example(&repeated.sub).repeat(NAME_BYTES_MAX.min(count as usize))
        }
        HirKind::Capture(group) => example(&group.sub),
        HirKind::Concat(all) => all.iter().map(example).collect(),
        HirKind::Alternation(choices) => choices.first().map(example).unwrap_or_default(),
    };
    text.truncate(text.floor_char_boundary(NAME_BYTES_MAX));
    text
}

fn contains(class: &Class, byte: u8) -> bool {
    match class {
        Class::Bytes(class) => class
            .iter()
            .any(|range| (range.start()..=range.end()).contains(&byte)),
        Class::Unicode(class) => class
            .iter()
            .any(|range| (range.start()..=range.end()).contains(&byte.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_spelled_so_that_the_name_matches_the_pattern() {
        for (pattern, name) in [
            ("^(?<mac>[0-9a-f]{12}).cfg$", "805ec0123456.cfg"),
            (r"^SEP(?<mac>[0-9A-F]{12})\.cnf\.xml$", "SEP805EC0123456.cnf.xml"),
            (
                "^(?:.*/)?pxelinux.cfg/01-(?<mac>([0-9a-f]{2}-){5}[0-9a-f]{2})$",
                "pxelinux.cfg/01-80-5e-c0-12-34-56",
            ),
            (
                "^(?<model>t46|t48)/(?i:cfg)((?<mac>[0-9a-f]{12})[.]xml)$",
                "t46/cfg805ec0123456.xml",
            ),
            (r"^(?<extension>\d{3})\.cfg$", "101.cfg"),
            (r"^[0-9a-f]{12}\.boot$", "805ec0123456.boot"),
            (r"^directory\.xml$", "directory.xml"),
        ] {
            let route = Route {
                pattern: pattern.to_owned(),
                name: None,
                client: [192, 0, 2, 1].into(),
            };
            let (made, _) = Requests::new(&route)
                .unwrap()
                .of("80:5E:C0:12:34:56", Some("101"));
            assert_eq!(made.request.name, name);
        }
    }
}
