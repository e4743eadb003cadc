//! ADC lines as the tests' own clients read and write them. Shares nothing with the hub under test.

/// A line split at its spaces.
#[derive(Debug, Clone, Copy)]
pub struct AdcLine<'a> {
    /// Type and command: `BMSG`.
    pub fourcc: &'a str,
    /// Everything after the first space: the SIDs of the header, then the parameters.
    pub rest: &'a str,
}

impl<'a> AdcLine<'a> {
    /// Splits a line without its `\n`.
    #[must_use]
    pub fn new(line: &'a str) -> Self {
        let (fourcc, rest) = line.split_once(' ').unwrap_or((line, ""));
        Self { fourcc, rest }
    }

    /// The parameter number `index`, still escaped, or an empty string if there is none.
    #[must_use]
    pub fn param(&self, index: usize) -> &'a str {
        self.rest.split(' ').nth(index).unwrap_or_default()
    }

    /// The still escaped value of the named parameter `name`, ignoring the first `skipped` parameters.
    #[must_use]
    pub fn named(&self, skipped: usize, name: &str) -> Option<&'a str> {
        let params = self.rest.split(' ').skip(skipped);
        params.filter_map(|param| param.strip_prefix(name)).next()
    }
}

/// Replaces ADC's escapes in a value by the characters that they stand for.
#[must_use]
pub fn unescape(value: &str) -> String {
    let mut plain = String::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(char) = chars.next() {
        match (char, char == '\\') {
            (_, true) => match chars.next() {
                Some('s') => plain.push(' '),
                Some('n') => plain.push('\n'),
                other => plain.extend(other),
            },
            (char, false) => plain.push(char),
        }
    }
    plain
}

/// Escapes backslashes, spaces and line feeds in a value, as ADC asks for.
#[must_use]
pub fn escape(value: &str) -> String {
    value
        .replace('\\', "\\\\")
        .replace(' ', "\\s")
        .replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_come_back() {
        let value = "two words\nand a \\s";
        assert_eq!(unescape(&escape(value)), value);
        let line = AdcLine::new("DMSG AAAB AAAC two\\swords PMAAAB");
        assert_eq!(
            (line.fourcc, line.param(2), line.named(3, "PM")),
            ("DMSG", "two\\swords", Some("AAAB"))
        );
    }
}
