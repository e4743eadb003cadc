//! Lets every command accept the same verbs, whichever of them is its own name.

use std::ffi::OsString;

use clap::Command;

const LIST: &[&str] = &["ls", "list"];
const REMOVE: &[&str] = &["rm", "remove", "delete"];
/// The verbs that mean the same.
const SYNONYMS: [&[&str]; 4] = [LIST, REMOVE, &["get", "show"], &["put", "set"]];

/// Gives each command below `parent` the synonyms of its name, or of its alias, as aliases.
pub(crate) fn with_synonyms(parent: Command) -> Command {
    // An alias would take a word that is valid as this command's argument, as in `devices list`.
    if parent.get_positionals().next().is_some() {
        return parent;
    }
    parent.mut_subcommands(|command| {
        let names = command.get_name_and_visible_aliases();
        let is_name = |verb: &&str| names.contains(verb);
        let synonyms = SYNONYMS.into_iter().filter(|verbs| verbs.iter().any(is_name));
        let aliases = Vec::from_iter(synonyms.flatten().copied().filter(|verb| !is_name(verb)));
        with_synonyms(command.visible_aliases(aliases))
    })
}

/// Turns `backup ls` and `backup rm` into `backup --list` and `backup --remove`. `words` starts with the binary's name.
/// Without `--archive` the word stays, because it is then the name of the file to write.
pub(crate) fn backup_verb_as_flag(mut words: Vec<OsString>) -> Vec<OsString> {
    let is_archive = |word: &OsString| word.as_encoded_bytes().starts_with(b"--archive");
    if let [_, command, verb, rest @ ..] = words.as_mut_slice()
        && command == "backup"
        && rest.iter().any(is_archive)
    {
        match verb.to_str() {
            Some(word) if LIST.contains(&word) => *verb = "--list".into(),
            Some(word) if REMOVE.contains(&word) => *verb = "--remove".into(),
            _ => {}
        }
    }
    words
}
