//! Reads and applies an unmodified tftpd-hpa `--map-file` (tftpd(8), FILENAME REMAPPING). Pure.
//!
//! ```text
//! # operation   regular expression   replacement
//! rg            \\                   /
//! ri            ^/?tftpboot/
//! a             ^private/
//! ```
//! The expressions differ from POSIX in one respect: in an alternation the first match wins, not the longest.

mod posix;

use std::collections::BTreeMap;
use std::net::IpAddr;

use regex_lite::{Captures, Regex, RegexBuilder};

/// Maximum number of rule applications for one name, as in tftpd-hpa.
const STEPS_MAX: usize = 4096;

/// Maximum length of a rewritten name, in bytes.
const NAME_BYTES_MAX: usize = 4096;

/// Memory limit for all compiled expressions of a map file, in bytes. Each expression gets a share proportional to its
/// length, because a short one such as `(a{999}){999}` can compile to a huge automaton.
const COMPILED_BYTES_MAX: usize = 128 << 20;

/// A parsed map file.
#[derive(Debug, Clone, Default)]
pub struct MapFile {
    rules: Vec<Rule>,
}

#[derive(Debug, Clone)]
struct Rule {
    line: usize,
    /// The letters of the rule's operation. `G` and `P` limit it to read or write requests, and `4` and `6` to IPv4 or
    /// IPv6 clients. With `~` it applies if the pattern does not match. `r` replaces the match: once, with `g`
    /// repeatedly from the start, and with `gg` repeatedly behind the previous replacement.
    flags: String,
    pattern: Regex,
    replacement: String,
    then: Then,
}

/// How processing continues after a rule has matched.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Then {
    Next,
    /// Flag `e`: stop.
    End,
    /// Flag `E`: stop if the file exists; otherwise undo the replacement and continue.
    EndIfFile,
    /// Flag `s`: restart at the first rule.
    Restart,
    /// Flag `a`: deny the request.
    Refuse,
    /// Flag `j`: jump to the rule with this index, which follows the label.
    Jump(usize),
}

/// Why the map file rejects a name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemapError {
    /// A rule with the operation `a` matches.
    #[error("line {line} of the map file refuses the requested file name")]
    ByRule {
        /// The rule's line number, starting at 1.
        line: usize,
    },
    /// The rules loop, or grow the name beyond the length limit.
    #[error("the map file's rules loop or make the name too long")]
    Endless,
}

/// The parts of a request that name resolution depends on.
#[derive(Debug, Clone, Copy)]
pub struct NameRequest<'a> {
    /// The name as the client sent it.
    pub name: &'a str,
    /// The client's address.
    pub client: IpAddr,
    /// Whether the request is an upload.
    pub writes: bool,
    /// Whether the name is the path of a URL.
    pub is_http: bool,
}

impl<'a> NameRequest<'a> {
    /// A request to download `name`.
    #[must_use]
    pub const fn read(name: &'a str, client: IpAddr, is_http: bool) -> Self {
        Self {
            name,
            client,
            writes: false,
            is_http,
        }
    }
}

impl MapFile {
    /// Like [`MapFile::parse`], for a file in any encoding. A byte that is not UTF-8 matches the same byte in a name.
    ///
    /// # Errors
    /// As [`MapFile::parse`].
    pub fn parse_bytes(bytes: &[u8]) -> Result<Self, String> {
        Self::parse(&base::bytes::escape(bytes))
    }

    /// Parses the text of a map file.
    ///
    /// # Errors
    /// When a line is invalid. The message includes the line number.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut labels = BTreeMap::new();
        let mut lines = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let words = words(line);
            let Some(operation) = words.first() else {
                continue;
            };
            match operation.strip_prefix(':') {
                Some(label) => {
                    labels.entry(label.to_owned()).or_insert(lines.len());
                }
                None => lines.push((index + 1, words)),
            }
        }
        let label = |name: &str| labels.get(name).copied();
        let patterns = lines.iter().filter_map(|(_, words)| words.get(1));
        let share = COMPILED_BYTES_MAX / patterns.map(String::len).sum::<usize>().max(1);
        let rules = lines.iter().map(|(line, words)| {
            Rule::parse(*line, words, &label, share).map_err(|reason| format!("line {line}: {reason}"))
        });
        Ok(Self {
            rules: rules.collect::<Result<_, _>>()?,
        })
    }

    /// Applies the rules and returns the rewritten name. `is_file` reports whether a file exists.
    ///
    /// A TFTP client may send a name with or without a leading slash, and rules are written for either. A URL's path
    /// always has one, so it stands for both spellings: a denial of either counts. A rewrite of the spelling with the slash
    /// comes first, because it may confine HTTP clients to a directory.
    ///
    /// # Errors
    /// When a rule denies the request, or the rules do not terminate.
    pub fn apply(
        &self,
        asked: NameRequest<'_>,
        is_file: &dyn Fn(&str) -> bool,
    ) -> Result<String, RemapError> {
        if !asked.is_http {
            return self.rewrite(asked, is_file);
        }
        let bare = asked.name.trim_start_matches('/');
        let of = |name: &str| self.rewrite(NameRequest { name, ..asked }, is_file);
        let slashed = format!("/{bare}");
        let (of_bare, of_slashed) = (of(bare)?, of(&slashed)?);
        Ok(if of_slashed == slashed {
            of_bare
        } else {
            of_slashed
        })
    }

    fn rewrite(&self, asked: NameRequest<'_>, is_file: &dyn Fn(&str) -> bool) -> Result<String, RemapError> {
        let mut name = asked.name.to_owned();
        let mut next = 0;
        let mut steps = 0;
        while let Some(rule) = self.rules.get(next) {
            next += 1;
            if !rule.is_for(asked) {
                continue;
            }
            steps += 1;
            if steps > STEPS_MAX {
                return Err(RemapError::Endless);
            }
            if rule.pattern.is_match(&name) == rule.flags.contains('~') {
                continue;
            }
            let before = name.clone();
            if rule.flags.contains('r') {
                rule.replace(&mut name, asked.client, &mut steps)?;
            }
            match rule.then {
                Then::Next => {}
                Then::End => break,
                Then::EndIfFile if is_file(&name) => break,
                Then::EndIfFile => name = before,
                Then::Restart => next = 0,
                Then::Refuse => return Err(RemapError::ByRule { line: rule.line }),
                Then::Jump(to) => next = to,
            }
        }
        Ok(name)
    }
}

impl Rule {
    /// Parses one rule of the map file. `share` is the memory limit of its compiled expression, per byte of the
    /// pattern.
    fn parse(
        line: usize,
        words: &[String],
        label: &dyn Fn(&str) -> Option<usize>,
        share: usize,
    ) -> Result<Self, String> {
        let [operation, pattern, rest @ ..] = words else {
            return Err("the regular expression is missing".to_owned());
        };
        let (with, mut ends) = (rest.first().cloned().unwrap_or_default(), Vec::new());
        for flag in operation.chars() {
            match flag {
                'r' | 'g' | 'i' | 'G' | 'P' | '4' | '6' | '~' => {}
                'e' => ends.push(Then::End),
                'E' => ends.push(Then::EndIfFile),
                's' => ends.push(Then::Restart),
                'a' => ends.push(Then::Refuse),
                'j' => ends.push(Then::Jump(
                    label(&with).ok_or_else(|| format!("there is no label `{with}`"))?,
                )),
                other => return Err(format!("unknown operation `{}`", other.escape_debug())),
            }
        }
        if ends.len() > 1 {
            return Err(format!(
                "`{operation}` has more than one of the flags e, E, s, a and j"
            ));
        }
        let then = ends.pop().unwrap_or(Then::Next);
        if operation.contains('r') && operation.contains(['~', 'a', 'j']) {
            return Err(format!(
                "in `{operation}`, `r` cannot be combined with `~`, `a` or `j`"
            ));
        }
        // A regex search stores the positions of all capture groups for each automaton state. Divide the memory limit
        // by the group count to allow for that.
        let groups = 1 + pattern.matches('(').count();
        let pattern = RegexBuilder::new(&posix::translate(pattern))
            .size_limit(share * pattern.len() / groups)
            .case_insensitive(operation.contains('i'))
            .build()
            .map_err(|error| {
                format!(
                    "`{}` is not a valid regular expression: {error}",
                    base::printable(pattern)
                )
            })?;
        Ok(Self {
            line,
            flags: operation.clone(),
            pattern,
            replacement: with,
            then,
        })
    }

    fn is_for(&self, asked: NameRequest<'_>) -> bool {
        let other_direction = if asked.writes { 'G' } else { 'P' };
        let other_family = if asked.client.is_ipv4() { '6' } else { '4' };
        !self.flags.contains([other_direction, other_family])
    }

    fn replace(&self, name: &mut String, client: IpAddr, steps: &mut usize) -> Result<(), RemapError> {
        let mut from = 0;
        while let Some(groups) = self.pattern.captures(&name[from..]) {
            let Some(whole) = groups.get(0) else { break };
            let (start, end) = (from + whole.start(), from + whole.end());
            let new = expand(&self.replacement, &groups, client);
            // Skip one character after an empty match, which would otherwise match at the same position forever.
            let advance = if whole.is_empty() {
                name[end..].chars().next().map_or(1, char::len_utf8)
            } else {
                0
            };
            let behind = start + new.len() + advance;
            name.replace_range(start..end, &new);
            *steps += 1;
            if *steps > STEPS_MAX || name.len() > NAME_BYTES_MAX {
                return Err(RemapError::Endless);
            }
            match self.flags.matches('g').count() {
                0 => break,
                1 => {}
                _ if behind > name.len() => break,
                _ => from = behind,
            }
        }
        Ok(())
    }
}

/// Splits a line into words. A backslash escapes whitespace and `#`; an unescaped `#` starts a comment.
fn words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut is_escaped = false;
    for character in line.chars() {
        let word = words.last_mut().expect("there is always one");
        match character {
            '#' if !is_escaped => break,
            space if space.is_whitespace() && !is_escaped => {
                if !word.is_empty() {
                    words.push(String::new());
                }
            }
            space if space.is_whitespace() => {
                // Drop the escaping backslash: neither the pattern nor the replacement needs it.
                word.pop();
                word.push(space);
            }
            other => word.push(other),
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    words.retain(|word| !word.is_empty());
    words
}

/// Expands a replacement: `\0` to `\9` for groups, `\i` and `\x` for the client's address, `\U`, `\L` and `\E` for
/// letter case.
fn expand(with: &str, groups: &Captures<'_>, client: IpAddr) -> String {
    enum Case {
        Kept,
        Upper,
        Lower,
    }
    let mut case = Case::Kept;
    let mut out = String::new();
    let mut push = |text: &str, case: &Case| match case {
        // Stop growing: the caller rejects an overlong name anyway, and each `\0` could add kilobytes.
        _ if out.len() > NAME_BYTES_MAX => {}
        Case::Kept => out.push_str(text),
        Case::Upper => out.push_str(&text.to_uppercase()),
        Case::Lower => out.push_str(&text.to_lowercase()),
    };
    let mut rest = with.chars();
    while let Some(character) = rest.next() {
        if character != '\\' {
            push(character.encode_utf8(&mut [0; 4]), &case);
            continue;
        }
        match rest.next() {
            Some('U') => case = Case::Upper,
            Some('L') => case = Case::Lower,
            Some('E') => case = Case::Kept,
            Some('i') => push(&client.to_string(), &case),
            Some('x') => push(&hexadecimal(client), &case),
            Some(other) => match other.to_digit(10) {
                Some(number) => {
                    let group = usize::try_from(number).ok().and_then(|number| groups.get(number));
                    push(group.map_or("", |group| group.as_str()), &case);
                }
                None => push(other.encode_utf8(&mut [0; 4]), &Case::Kept),
            },
            None => push("\\", &Case::Kept),
        }
    }
    out
}

fn hexadecimal(client: IpAddr) -> String {
    match client {
        IpAddr::V4(client) => hex::encode_upper(client.octets()),
        IpAddr::V6(client) => hex::encode_upper(client.octets()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(map: &str, name: &str, expected: Result<&str, RemapError>) {
        let map = MapFile::parse(map).unwrap();
        let asked = NameRequest {
            name,
            client: [192, 0, 2, 169].into(),
            writes: false,
            is_http: false,
        };
        let is_file = |name: &str| name == "there";
        assert_eq!(map.apply(asked, &is_file), expected.map(str::to_owned), "{name}");
    }

    /// Checks each operation against its description in the tftpd-hpa manual page.
    #[test]
    fn operations_do_what_the_manual_says() {
        check("rg \\\\ / # as Windows writes it", "\\Boot\\BCD", Ok("/Boot/BCD"));
        check(
            "r ^[^/] /tftpboot/\\0\nr \\.0$ .1",
            "pxelinux.0",
            Ok("/tftpboot/pxelinux.1"),
        );
        check("ri ^/?TFTPBOOT/", "/tftpboot/a", Ok("a"));
        check("re a b\nr b c", "a", Ok("b"));
        check("r a b\nr b c", "a", Ok("c"));
        check("a ^private/", "private/key", Err(RemapError::ByRule { line: 1 }));
        check("a~ ^public/", "private/key", Err(RemapError::ByRule { line: 1 }));
        check("a~ ^public/", "public/key", Ok("public/key"));
        check("rP a b", "a", Ok("a"));
        check("r6 a b\nr4 a c", "a", Ok("c"));
        check("rs ^x y\nr ^y z\nr ^w never", "xx", Ok("zx"));
        check("r ^ \\i/\\x/", "a", Ok("192.0.2.169/C00002A9/a"));
        check("r ^(.*)-(.*)$ \\U\\1\\E-\\L\\2", "ab-CD", Ok("AB-cd"));
        check("r a\\ b c\\#d", "xa by", Ok("xc#dy"));
        check("rgg a aa", "aba", Ok("aabaa"));
        check("rE ^a there\nr a b", "a", Ok("there"));
        check("rE ^a nowhere\nr a b", "a", Ok("b"));
        check("j ^a end\nr ^ x\n:end\nr $ y", "a", Ok("ay"));
        check("r [[:digit:]]+ N", "ab123", Ok("abN"));
    }

    #[test]
    fn bracket_expressions_are_read_as_in_posix() {
        check(r"rg [\] /", r"a\b\c", Ok("a/b/c"));
        check(r"rg [\d] -", r"1\d", Ok("1--"));
        check(r"rgg [][&&~~-] .", "[a]&~-", Ok(".a...."));
        check(r"rgg [^][:digit:]a-c] .", "1]bx", Ok("1]b."));
        check(r"r \[a] b", "[a]", Ok("b"));
    }

    #[test]
    fn rules_and_comments_may_have_any_bytes() {
        let map = MapFile::parse_bytes(b"# caf\xe9\nr [\x80-\xfe]+\\\xff$ \xe9\n").unwrap();
        let asked = NameRequest {
            name: &base::bytes::escape(b"a\x90\xfd\xff"),
            client: [192, 0, 2, 169].into(),
            writes: false,
            is_http: false,
        };
        let name = map.apply(asked, &|_| false).unwrap();
        assert_eq!(base::bytes::unescape(&name), b"a\xe9");
    }

    #[test]
    fn tables_without_an_end_are_refused() {
        check("rg a aa", "a", Err(RemapError::Endless));
        check("s ^", "a", Err(RemapError::Endless));
        check("rg ^ x", "a", Err(RemapError::Endless));
    }

    #[test]
    fn wrong_lines_are_named() {
        for (map, part) in [
            ("r a b\nr", "line 2: the regular expression is missing"),
            ("z a", "line 1: unknown operation `z`"),
            ("r (a", "line 1: `(a` is not a valid regular expression"),
            ("j a nowhere", "there is no label `nowhere`"),
            ("ra a", "cannot be combined"),
            ("es a", "more than one of the flags"),
        ] {
            let error = MapFile::parse(map).unwrap_err();
            assert!(error.contains(part), "{error}, expected {part}");
        }
        assert!(MapFile::parse("\n  # nothing\n\n").unwrap().rules.is_empty());
    }

    #[test]
    fn expressions_share_a_memory_limit() {
        let rule = "a (x{200}){200}\n";
        assert!(MapFile::parse(rule).is_ok());
        let error = MapFile::parse(&rule.repeat(200)).unwrap_err();
        assert!(
            error.starts_with("line 1: ") && error.contains("size limit"),
            "{error}"
        );
    }
}
