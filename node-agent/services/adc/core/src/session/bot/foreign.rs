//! Recognizes the commands of other hubs. Read in this hub's syntax, some of them would name another user.

use super::{time, usage};

/// Words that Luadch takes before a user, as in `+ban nick NAME 60 REASON`, or in place of one.
const KEYWORDS: [&str; 11] = [
    "nick", "cid", "sid", "ip", "show", "showhis", "clear", "clearhis", "clean", "mute", "unmute",
];

/// Commands of uhub, Luadch and ADCH++, each with its counterpart here.
const COUNTERPARTS: [(&str, &str); 16] = [
    ("+broadcast", "+announce"),
    ("+cleartopic", "+topic"),
    ("+delreg", "+unreg"),
    ("+disconnect", "+kick"),
    ("+gag", "+mute"),
    ("+getip", "+seen"),
    ("+mass", "+announce"),
    ("+nickchange", "+rename"),
    ("+password", "+passwd"),
    ("+regnick", "+reg"),
    ("+reload", "+set"),
    ("+setpass", "+passwd"),
    ("+useradd", "+reg"),
    ("+userdel", "+unreg"),
    ("+userinfo", "+seen"),
    ("+whoip", "+seen"),
];

/// Refuses a command whose first argument is a keyword of another hub instead of a user.
///
/// Luadch's keywords are in lower case, so `Nick` is a user. Only a ban is refused in any case, unless it has no further
/// word or a duration: a wrong ban lasts.
pub(super) fn check(command: &str, arguments: &str) -> Result<(), String> {
    let (word, rest) = arguments
        .split_once(char::is_whitespace)
        .unwrap_or((arguments, ""));
    let is_plain =
        rest.is_empty() || time::take_duration(rest.trim()).is_ok_and(|(for_ms, _)| for_ms.is_some());
    let is_keyword = |keyword: &&str| {
        *keyword == word || command == "+ban" && !is_plain && keyword.eq_ignore_ascii_case(word)
    };
    if KEYWORDS.iter().any(is_keyword) {
        return Err(format!(
            "{command} {word} is the syntax of another hub, so nothing was done. Here it is: {}. For a user called {word}, \
             write \"{word}\" in quotes.",
            usage(command)
        ));
    }
    Ok(())
}

/// The usage of the command that does here what `command` does in another hub.
pub(super) fn counterpart(command: &str) -> Option<&'static str> {
    let (_, own) = COUNTERPARTS.iter().find(|(foreign, _)| *foreign == command)?;
    Some(usage(own))
}

/// Whether users type a password into another hub's command of this name, which has no prefix. No bot may read those.
pub(super) fn takes_password(name: &str) -> bool {
    COUNTERPARTS
        .iter()
        .any(|(foreign, own)| foreign[1..] == *name && matches!(*own, "+passwd" | "+reg"))
}

#[cfg(test)]
mod tests {
    use super::super::{Request, for_bot, is_builtin, parse};

    #[test]
    fn luadchs_syntax_names_no_bystander() {
        for text in [
            "+ban nick bob 60 spam",
            "!ban NICK bob",
            "+ban IP 192.0.2.7 60 spam",
            "+ban sid AAAB 60",
            "+ban cid",
            "+ban show",
            "+ban clear",
            "+unban nick bob",
            "+kick nick bob",
            "+mute mute bob",
            "+reg nick owner 20",
            "+unreg nick bob",
            "+rename nick bob",
            "+tell nick bob hello",
        ] {
            assert!(
                parse(text).unwrap_err().contains("syntax of another hub"),
                "{text}"
            );
        }
        for text in [
            "+ban \"nick\" spam",
            "+ban nick:nick spam",
            "+ban Nick",
            "+ban Nick 1h spam",
            "+kick Sid spam",
        ] {
            assert!(matches!(parse(text), Ok(Request::Order(_))), "{text}");
        }
        assert!(parse("+unreg John Doe").unwrap_err().contains("quotes"));
        assert!(parse("+gag mute bob").unwrap_err().contains("+mute NICK [30m]"));
    }

    #[test]
    fn no_bot_gets_another_hubs_command_with_a_password() {
        assert!(is_builtin("setpass"));
        assert_eq!(for_bot("!password Hunter2"), None);
        assert!(for_bot("!userinfo bob").is_some());
    }
}
