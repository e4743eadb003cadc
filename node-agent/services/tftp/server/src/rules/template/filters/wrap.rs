//! Jinja2's `wordwrap`, which follows Python's `textwrap`. The crate of that name breaks lines elsewhere. Pure.

use std::collections::VecDeque;

use minijinja::{Error, State, Value};

use crate::rules::template::arguments::bind;
use crate::rules::template::error::{invalid, wrong_kind};
use crate::rules::template::text::{self, is_word};

struct Wrapper {
    width: usize,
    breaks_words: bool,
    breaks_at_hyphens: bool,
}

pub(super) fn wordwrap(
    state: &mut State<'_, '_>,
    value: &Value,
    arguments: &[Value],
) -> Result<Value, Error> {
    let names = ["width", "break_long_words", "wrapstring", "break_on_hyphens"];
    let [width, breaks_words, separator, breaks_at_hyphens] = bind(arguments, names)?;
    let wrapper = Wrapper {
        width: width.count(79)?,
        breaks_words: breaks_words.flag(true),
        breaks_at_hyphens: breaks_at_hyphens.flag(true),
    };
    if wrapper.width == 0 {
        return Err(invalid("`width` must be at least 1"));
    }
    let all = value
        .as_str()
        .ok_or_else(|| wrong_kind("`wordwrap` needs a string", value))?;
    let (mut lines, separator) = (Vec::new(), separator.text()?.unwrap_or("\n"));
    for paragraph in text::lines(all, false) {
        let wrapped = wrapper.wrap(&Vec::from_iter(paragraph.chars()));
        lines.extend(wrapped.is_empty().then(String::new));
        lines.extend(wrapped);
    }
    text::charge(state, lines.len().saturating_mul(separator.len()))?;
    Ok(lines.join(separator).into())
}

impl Wrapper {
    fn wrap(&self, paragraph: &[char]) -> Vec<String> {
        let is_blank = |chunk: &&[char]| chunk.iter().all(|character| character.is_whitespace());
        let (mut chunks, mut lines) = (self.chunks(paragraph), Vec::new());
        while !chunks.is_empty() {
            if !lines.is_empty() {
                chunks.pop_front_if(|chunk| is_blank(chunk));
            }
            let (mut line, mut room) = (Vec::new(), self.width);
            while let Some(chunk) = chunks.pop_front_if(|chunk| chunk.len() <= room) {
                room -= chunk.len();
                line.push(chunk);
            }
            if let Some(long) = chunks.front_mut().filter(|chunk| chunk.len() > self.width) {
                if self.breaks_words {
                    let (start, rest) = long.split_at(self.cut(long, room));
                    line.push(start);
                    *long = rest;
                } else if line.is_empty() {
                    line.extend(chunks.pop_front());
                }
            }
            line.pop_if(|chunk| is_blank(chunk));
            if !line.is_empty() {
                lines.push(line.into_iter().flatten().collect());
            }
        }
        lines
    }

    /// How many characters of a word that is longer than a line go into the `room` that this line has left.
    fn cut(&self, word: &[char], room: usize) -> usize {
        let hyphen = word[..room].iter().rposition(|character| *character == '-');
        let hyphen = hyphen.filter(|hyphen| word[..*hyphen].iter().any(|character| *character != '-'));
        hyphen
            .filter(|_| self.breaks_at_hyphens)
            .map_or(room, |hyphen| hyphen + 1)
    }

    /// Splits a paragraph into words, their parts up to a hyphen, dashes, and runs of spaces.
    fn chunks<'a>(&self, text: &'a [char]) -> VecDeque<&'a [char]> {
        let is = |position: Option<usize>, test: fn(char) -> bool| {
            position
                .and_then(|position| text.get(position))
                .is_some_and(|found| test(*found))
        };
        let is_hyphen = |character| character == '-';
        let is_letter = |character: char| is_word(character) && !character.is_numeric();
        let dash_at = |start: usize| {
            if !is(start.checked_sub(1), |before| {
                is_word(before) || "!\"'&.,?".contains(before)
            }) {
                return None;
            }
            let end = start + text[start..].iter().take_while(|next| **next == '-').count();
            (end >= start + 2 && is(Some(end), is_word)).then_some(end)
        };
        let follows_hyphen = |end: usize| {
            let (before, after) = (|count| end.checked_sub(count), |count: usize| Some(end + count));
            is(before(1), is_hyphen)
                && is(before(2), is_letter)
                && (is(before(3), is_letter) || is(before(3), is_hyphen) && is(before(4), is_letter))
                && is(after(0), is_letter)
                && (is(after(1), is_letter) || is(after(1), is_hyphen) && is(after(2), is_letter))
        };
        let (mut chunks, mut start) = (VecDeque::new(), 0);
        while start < text.len() {
            let is_space = text[start].is_ascii_whitespace();
            let ends = |end: &usize| {
                text[*end].is_ascii_whitespace() != is_space
                    || self.breaks_at_hyphens
                        && (*end > start + 1 && follows_hyphen(*end) || dash_at(*end).is_some())
            };
            let dash = dash_at(start).filter(|_| self.breaks_at_hyphens);
            let end = dash
                .or_else(|| (start + 1..text.len()).find(ends))
                .unwrap_or(text.len());
            chunks.push_back(&text[start..end]);
            start = end;
        }
        chunks
    }
}
