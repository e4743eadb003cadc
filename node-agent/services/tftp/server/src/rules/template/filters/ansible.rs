//! Filters that Ansible adds to Jinja2. Pure.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};
use minijinja::{Error, State, Value};
use regex_lite::{Captures, RegexBuilder};
use sha2::{Digest as _, Sha256};

use crate::rules::template::arguments::{Filter, bind};
use crate::rules::template::error::{invalid, shorten};
use crate::rules::template::text::{charge, is_word, text};

/// A global variable that makes `password_hash` leave out the hash. No template can name it.
pub(in crate::rules::template) const SKIPS_HASHING: &str = "skips hashing";
/// The name under which a rendering counts its salts.
const SALTS: &str = "salts";
/// The digits of crypt(3), and the most of them in a salt.
const CRYPT_DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const SALT_DIGITS_MAX: usize = 16;
/// The default of crypt(3). Ansible's 656,000 would let any client occupy a worker for half a second.
const ROUNDS: u32 = 5_000;
/// The limit of Ansible's library. The cost of a hash grows with the square of the password's length.
const PASSWORD_BYTES_MAX: usize = 4096;

pub(super) const FILTERS: &[(&str, Filter)] = &[
    ("b64decode", b64decode),
    ("b64encode", b64encode),
    ("basename", |state, value, rest| {
        let ([], path) = (bind(rest, [])?, text(state, value)?);
        Ok(path.rsplit('/').next().unwrap_or_default().into())
    }),
    ("bool", boolean),
    ("dirname", |state, value, rest| {
        let ([], path) = (bind(rest, [])?, text(state, value)?);
        let directory = path.trim_end_matches(|next| next != '/');
        let trimmed = directory.trim_end_matches('/');
        Ok(if trimmed.is_empty() { directory } else { trimmed }.into())
    }),
    ("password_hash", password_hash),
    ("regex_replace", regex_replace),
];

/// Ansible takes any other word for false. That would hide a spreadsheet's `WAHR` or `x`, so it is an error here.
fn boolean(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [] = bind(arguments, [])?;
    if !value.is_true() || *value == 1.into() {
        return Ok(value.is_true().into());
    }
    match text(state, value)?.to_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true.into()),
        "false" | "no" | "off" | "0" => Ok(false.into()),
        _ => Err(invalid(
            "`bool` needs true, yes, on or 1, or false, no, off, 0 or nothing",
        )),
    }
}

fn b64encode(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [encoding, is_for_url] = bind(arguments, ["encoding", "urlsafe"])?;
    let text = text(state, value)?;
    let bytes = match encoding_name(encoding.text()?).as_str() {
        "utf8" => text.as_bytes().to_vec(),
        // Windows reads passwords and PowerShell commands in this encoding.
        "utf16le" => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        _ => return Err(invalid("`encoding` must be 'utf-8' or 'utf-16-le'")),
    };
    let alphabet = if is_for_url.flag(false) {
        BASE64_URL_SAFE
    } else {
        BASE64_STANDARD
    };
    Ok(alphabet.encode(bytes).into())
}

fn b64decode(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [encoding, is_for_url] = bind(arguments, ["encoding", "urlsafe"])?;
    if encoding_name(encoding.text()?) != "utf8" {
        return Err(invalid("`encoding` must be 'utf-8'"));
    }
    let alphabet = if is_for_url.flag(false) {
        BASE64_URL_SAFE
    } else {
        BASE64_STANDARD
    };
    let bytes = alphabet.decode(String::from_iter(text(state, value)?.split_ascii_whitespace()));
    let decoded = bytes.ok().and_then(|bytes| String::from_utf8(bytes).ok());
    decoded
        .map(Value::from)
        .ok_or_else(|| invalid("the value is not UTF-8 text in Base64"))
}

fn encoding_name(name: Option<&str>) -> String {
    name.unwrap_or("utf8").replace(['-', '_'], "").to_lowercase()
}

/// SHA-crypt (<https://www.akkadia.org/drepper/SHA-crypt.txt>), as in `/etc/shadow`.
fn password_hash(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [kind, salt, size, rounds] = bind(arguments, ["hashtype", "salt", "salt_size", "rounds"])?;
    let password = text(state, value)?;
    // An empty cell of a sheet must not give a machine an account that anyone can use.
    if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
        return Err(invalid(format!("a password has 1 to {PASSWORD_BYTES_MAX} bytes")));
    }
    let id = match kind.text()?.unwrap_or("sha512") {
        "sha512" | "sha512_crypt" => 6,
        "sha256" | "sha256_crypt" => 5,
        _ => return Err(invalid("`hashtype` must be 'sha512' or 'sha256'")),
    };
    let salt = match salt.text()?.filter(|salt| !salt.is_empty()) {
        Some(salt) => salt.to_owned(),
        None => next_salt(state).chars().take(size.count(16)?).collect(),
    };
    if salt.len() > SALT_DIGITS_MAX || !salt.bytes().all(|digit| CRYPT_DIGITS.contains(&digit)) {
        return Err(invalid(format!(
            "a salt has up to {SALT_DIGITS_MAX} letters, digits, dots and slashes"
        )));
    }
    let rounds = u32::try_from(rounds.number(ROUNDS.into())?).unwrap_or(0);
    let parameters =
        sha_crypt::Params::new(rounds).map_err(|_| invalid("`rounds` must be from 1000 to 999999999"))?;
    state.consume_fuel(rounds.into())?;
    let (password, salt_bytes) = (password.as_bytes(), salt.as_bytes());
    let hash = match id {
        _ if state.lookup(SKIPS_HASHING).is_some() => vec![0; if id == 6 { 64 } else { 32 }],
        6 => sha_crypt::sha512_crypt(password, salt_bytes, parameters).to_vec(),
        _ => sha_crypt::sha256_crypt(password, salt_bytes, parameters).to_vec(),
    };
    let rounds = if rounds == ROUNDS {
        String::new()
    } else {
        format!("rounds={rounds}$")
    };
    Ok(format!("${id}${rounds}{salt}${}", crypt_digits(&hash)).into())
}

/// A salt that differs between devices, and between the hashes of one file. A random one would give a client that
/// resumes its download parts of two different files.
fn next_salt(state: &mut State<'_, '_>) -> String {
    let count = state
        .get_temp(SALTS)
        .and_then(|count| count.as_usize())
        .unwrap_or(0);
    state.set_temp(SALTS, (count + 1).into());
    let request = state.lookup("request").unwrap_or_default();
    let [name, query] = ["name", "query"].map(|field| request.get_attr(field).unwrap_or_default());
    let address = state.lookup("address").unwrap_or_default();
    let digest = Sha256::digest(format!("{count} {address} {name} {query}"));
    crypt_digits(&digest)[..SALT_DIGITS_MAX].to_owned()
}

/// Writes a hash of 32 or 64 bytes in the order of the specification's step 22.
fn crypt_digits(hash: &[u8]) -> String {
    let (third, mut bytes) = (hash.len() / 3, Vec::new());
    for index in 0..third {
        let mut group = [hash[index + 2 * third], hash[index + third], hash[index]];
        match hash.len() {
            64 => group.rotate_right(index % 3),
            _ => group.rotate_left(index % 3),
        }
        bytes.extend(group);
    }
    bytes.extend(&hash[3 * third..]);
    let digits = bytes.chunks(3).flat_map(|group| {
        let bits = group.iter().rfold(0, |bits, byte| bits << 8 | usize::from(*byte));
        (0..=group.len()).map(move |digit| char::from(CRYPT_DIGITS[bits >> (6 * digit) & 63]))
    });
    digits.collect()
}

/// Python's `re.sub`.
fn regex_replace(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let names = [
        "pattern",
        "replacement",
        "ignorecase",
        "multiline",
        "count",
        "mandatory_count",
    ];
    let [pattern, replacement, ignores_case, is_multiline, count, wanted] = bind(arguments, names)?;
    let (all, pattern) = (text(state, value)?, pattern.text()?.unwrap_or_default());
    let (ignores_case, is_multiline) = (ignores_case.flag(false), is_multiline.flag(false));
    let has_case = |next: char| !next.is_ascii() && (next.is_lowercase() || next.is_uppercase());
    if (ignores_case || pattern.contains("(?i")) && pattern.contains(has_case) {
        return Err(invalid("a pattern can ignore the case of ASCII letters only"));
    }
    charge(state, 64 * pattern.len())?;
    let regex = RegexBuilder::new(&translate(
        pattern,
        &all,
        is_multiline || pattern.starts_with("(?m"),
    )?)
    .case_insensitive(ignores_case)
    .multi_line(is_multiline)
    .build()
    .map_err(|error| {
        invalid(format!(
            "the pattern `{}` cannot be used: {error}",
            shorten(pattern)
        ))
    })?;
    let limit = Some(count.count(0)?)
        .filter(|count| *count > 0)
        .unwrap_or(usize::MAX);
    let (mut replaced, mut copied, mut from, mut matches) = (String::new(), 0, 0, 0);
    // Unlike the library's iterator, Python also finds an empty match right after another match.
    while from <= all.len()
        && matches < limit
        && let Some(groups) = regex.captures_at(&all, from)
        && let Some(found) = groups.get(0)
    {
        let inserted = expand(replacement.text()?.unwrap_or_default(), &groups, &regex)?;
        charge(state, 64 + inserted.len())?;
        replaced.extend([&all[copied..found.start()], &inserted]);
        (copied, from, matches) = (found.end(), found.end(), matches + 1);
        if found.is_empty() {
            from += all[from..].chars().next().map_or(1, char::len_utf8);
        }
    }
    match wanted.count(0)? {
        wanted @ 1.. if wanted != matches => Err(invalid(format!(
            "the pattern matches {matches} times, not {wanted}"
        ))),
        _ => Ok((replaced + &all[copied..]).into()),
    }
}

/// The library's pattern that matches in `all` what Python's `pattern` does. The library's classes have only ASCII
/// characters, so those that `all` has are listed.
fn translate(pattern: &str, all: &str, is_multiline: bool) -> Result<String, Error> {
    let (mut translated, mut is_in_class, mut rest) = (String::new(), false, pattern.chars().peekable());
    while let Some(character) = rest.next() {
        let escaped = if character == '\\' { rest.next() } else { None };
        match (character, escaped) {
            (_, Some(class @ ('w' | 'W' | 's' | 'S'))) if !all.is_ascii() => {
                let test = if matches!(class, 'w' | 'W') {
                    is_word
                } else {
                    char::is_whitespace
                };
                let members = all.chars().filter(|next| test(*next) == class.is_lowercase());
                // A class cannot be empty, and no text has this character.
                let members = BTreeSet::from_iter(members.chain([char::MAX]));
                let list = String::from_iter(
                    members
                        .iter()
                        .map(|next| format!("\\x{{{:x}}}", u32::from(*next))),
                );
                translated.push_str(&if is_in_class { list } else { format!("[{list}]") });
            }
            (_, Some('b' | 'B')) if all.contains(|next: char| !next.is_ascii() && is_word(next)) => {
                return Err(invalid("`\\b` works only in a string whose letters are ASCII"));
            }
            (_, Some('Z')) => translated.push_str(r"\z"),
            (_, Some(sign @ ('<' | '>'))) => translated.push(sign),
            (_, Some(other)) => translated.extend(['\\', other]),
            // Python's `$` also matches before a line break at the end.
            ('$', _) if !is_in_class && !is_multiline && all.ends_with('\n') => {
                if all.matches('\n').count() > 1 {
                    return Err(invalid(
                        "`$` is ambiguous in several lines: use `\\Z`, or multiline=true",
                    ));
                }
                translated.push_str("(?m:$)");
            }
            ('[', _) if !is_in_class => {
                is_in_class = true;
                translated.push('[');
                translated.extend(rest.next_if_eq(&'^'));
                translated.extend(rest.next_if_eq(&']').map(|_| r"\]"));
            }
            ('[' | '&' | '~', _) if is_in_class => translated.extend(['\\', character]),
            _ => {
                is_in_class &= character != ']';
                translated.push(character);
            }
        }
    }
    Ok(translated)
}

/// Inserts the groups that `replacement` names as `\1` or `\g<name>`.
fn expand(mut replacement: &str, groups: &Captures<'_>, regex: &regex_lite::Regex) -> Result<String, Error> {
    let mut expanded = String::new();
    while let Some((before, rest)) = replacement.split_once('\\') {
        expanded.push_str(before);
        let digits = rest.bytes().take(2).take_while(u8::is_ascii_digit).count();
        let numbered = (digits > 0 && !rest.starts_with('0')).then(|| rest.split_at(digits));
        let named = rest.strip_prefix("g<").and_then(|rest| rest.split_once('>'));
        if let Some((name, after)) = numbered.or(named) {
            let index = name
                .parse()
                .ok()
                .or_else(|| regex.capture_names().position(|own| own == Some(name)));
            let index = index.filter(|index| *index < groups.len());
            let index =
                index.ok_or_else(|| invalid(format!("the pattern has no group `{}`", shorten(name))))?;
            expanded.push_str(groups.get(index).map_or("", |group| group.as_str()));
            replacement = after;
            continue;
        }
        let mut after = rest.chars();
        match after.next() {
            Some('n') => expanded.push('\n'),
            Some('r') => expanded.push('\r'),
            Some('t') => expanded.push('\t'),
            Some('\\') => expanded.push('\\'),
            Some(sign) if !sign.is_ascii_alphanumeric() => expanded.extend(['\\', sign]),
            _ => {
                return Err(invalid(
                    "the replacement has an unknown escape: write a backslash as two",
                ));
            }
        }
        replacement = after.as_str();
    }
    Ok(expanded + replacement)
}
