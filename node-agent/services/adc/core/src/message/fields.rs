//! Named parameters of `INF`: two characters, then the value.

/// The name of a field: `[A-Z][A-Z0-9]`.
pub type Tag = [u8; 2];

/// Whether only the hub may set this `INF` field, because it states the user's role. These are `CT` (ADC 1.0.3, INF),
/// and fields from draft versions of ADC that DC++ clients still honour: bot, hidden, hub, operator, registered.
#[must_use]
pub const fn is_hubs_to_say(tag: &Tag) -> bool {
    matches!(tag, b"CT" | b"BO" | b"HI" | b"HU" | b"OP" | b"RG")
}

/// Splits a text into its parameters; an empty text has none.
pub fn fields(text: &str) -> impl Iterator<Item = &str> + use<'_> {
    // Splitting an empty text would give one empty parameter.
    let text = (!text.is_empty()).then_some(text);
    text.into_iter().flat_map(|text| text.split(' '))
}

/// The features in a value of `SU`. Malformed ones are left out.
pub fn feature_list(value: &str) -> impl Iterator<Item = &str> + use<'_> {
    value.split(',').filter(|feature| {
        feature.len() == 4
            && feature
                .bytes()
                .all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
    })
}

/// Returns the fields that `drop` does not match, in order. Malformed parameters are omitted.
#[must_use]
pub fn without_tags(text: &str, drop: impl Fn(&Tag) -> bool) -> String {
    let mut kept = String::with_capacity(text.len());
    for field in fields(text) {
        let Some(tag) = tag(field) else { continue };
        if !drop(&tag) {
            if !kept.is_empty() {
                kept.push(' ');
            }
            kept.push_str(field);
        }
    }
    kept
}

/// The name of a field; `None` if the parameter is malformed.
pub(crate) fn tag(field: &str) -> Option<Tag> {
    let tag: Tag = field.as_bytes().get(..2)?.try_into().ok()?;
    let valid = tag[0].is_ascii_uppercase() && (tag[1].is_ascii_uppercase() || tag[1].is_ascii_digit());
    valid.then_some(tag)
}
