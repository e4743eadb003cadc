//! Reads the value that an owner types after `+set OPTION`, and explains a mistake without a parser's terms.

use operator_api::config::{AdcSettings, Declaration};
use serde_json::{Value, json};

/// An example of each kind of value, with its description. An option is of the first kind whose example it accepts, so
/// a new option needs no row.
const KINDS: [(&str, &str); 9] = [
    ("adcs://hub.example.org:1511", "an address"),
    ("true", "true or false"),
    ("registered", "guest, registered, operator or owner"),
    ("10Gi", "a number of bytes, which may end with Ki, Mi, Gi or Ti"),
    (
        "100",
        "a whole number without separators that is neither negative nor too large",
    ),
    (
        r#"["one", "two"]"#,
        "the whole list in brackets, with each entry in straight double quotes",
    ),
    ("192.0.2.1", "an IPv4 address"),
    (
        r#"{"chat": {"burst": 10, "intervalMilliseconds": 500}}"#,
        "a rate for each kind of message",
    ),
    (
        r#"{"ipv4": "192.0.2.1", "ipv6": "2001:db8::1"}"#,
        "the hub's IPv4 and IPv6 addresses",
    ),
];

/// The value of an option. The error is for the owner.
pub(super) fn parse(declared: &Declaration, typed: &str) -> Result<Value, String> {
    let (option, value) = (declared.name(), value_of(declared, typed));
    if value.is_object()
        && let Some(repeated) = member::config::syntax::repeated_in_json(typed)
    {
        return Err(repeated);
    }
    let Some(settings) = settings_with(option, &value) else {
        let kind = KINDS
            .iter()
            .find(|(example, _)| settings_with(option, &value_of(declared, example)).is_some());
        return Err(match kind {
            Some((example, kind)) => format!("{option} takes {kind}. For example: +set {option} {example}"),
            None => format!("{option} does not take this value"),
        });
    };
    settings.hub.check_lengths()?;
    let is_address = |address: &String| address.starts_with("adc://") || address.starts_with("adcs://");
    if !settings.hub.public_address.as_ref().is_none_or(is_address) {
        return Err(format!("{option} must begin with adc:// or adcs://"));
    }
    Ok(value)
}

/// JSON if the option is no text and this is valid JSON; otherwise the text as it is.
fn value_of(declared: &Declaration, typed: &str) -> Value {
    let parsed = serde_json::from_str(typed).ok().filter(|_| !declared.is_text);
    parsed.unwrap_or_else(|| typed.into())
}

/// The default options with this one changed; `None` if the value has another type.
fn settings_with(option: &str, value: &Value) -> Option<AdcSettings> {
    serde_json::from_value(json!({"listen": "127.0.0.1:1511", option: value})).ok()
}

#[cfg(test)]
mod tests {
    use operator_api::ServiceKind;

    use super::*;

    fn parsed(option: &str, typed: &str) -> Result<Value, String> {
        parse(
            Declaration::of(ServiceKind::Adc, &format!("service.{option}")).unwrap(),
            typed,
        )
    }

    #[test]
    fn a_mistake_is_explained_with_an_example() {
        for (option, typed, hint) in [
            (
                "forbiddenWords",
                "casino",
                r#"+set forbiddenWords ["one", "two"]"#,
            ),
            ("registeredOnly", "yes", "true or false"),
            ("usersMax", "1,000", "a whole number"),
            ("tlsClassMin", "op", "guest, registered, operator or owner"),
            ("shareBytesMin", "ten", "+set shareBytesMin 10Gi"),
            ("hybrid", "on", "ipv6"),
            ("publicAddress", "hub.example.org", "adcs://"),
            ("motd", &"x".repeat(4097), "at most 4096 characters"),
        ] {
            let error = parsed(option, typed).unwrap_err();
            assert!(error.contains(hint), "{error}");
        }
        assert_eq!(parsed("motd", "42"), Ok(json!("42")));
        assert!(parsed("motd", &"ä".repeat(4096)).is_ok());
    }

    #[test]
    fn every_option_has_an_example() {
        let options = Declaration::of_service(ServiceKind::Adc).iter();
        for declared in options.filter(|declared| declared.is_for_hub_owners && !declared.is_text) {
            let error = parse(declared, "[[]]").unwrap_err();
            assert!(error.contains("For example"), "{error}");
        }
    }
}
