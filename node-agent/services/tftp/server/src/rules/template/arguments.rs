//! Binds the arguments of filters and methods as Python does: by position or by name. Pure.

use minijinja::value::{Rest, ValueOrKwargs};
use minijinja::{Error, ErrorKind, State, Value};

use super::error::{invalid, shorten, wrong_kind};
use super::mutable;

/// Takes the filtered value, and the arguments in parentheses.
pub(super) type Filter = fn(&mut State<'_, '_>, &Value, &[Value]) -> Result<Value, Error>;

/// One parameter of a call.
#[derive(Debug)]
pub(super) struct Argument {
    name: &'static str,
    /// `None` if the call omits it.
    pub(super) given: Option<Value>,
}

/// The function that the engine calls for `filter`.
pub(super) fn function(
    filter: Filter,
) -> impl Fn(&mut State<'_, '_>, Rest<ValueOrKwargs>) -> Result<Value, Error> + Send + Sync + 'static {
    move |state, arguments| {
        let arguments = arguments.into_values();
        let (value, arguments) = arguments.split_first().ok_or(ErrorKind::MissingArgument)?;
        filter(state, value, arguments)
    }
}

/// Assigns `arguments` to the parameters `names`.
pub(super) fn bind<const N: usize>(
    arguments: &[Value],
    names: [&'static str; N],
) -> Result<[Argument; N], Error> {
    let (by_position, by_name) = match arguments.split_last() {
        Some((last, before)) if last.is_kwargs() => (before, mutable::pairs(last)?),
        _ => (arguments, Vec::new()),
    };
    if by_position.len() > N {
        return Err(ErrorKind::TooManyArguments.into());
    }
    let mut by_position = by_position.iter().cloned();
    let mut bound = names.map(|name| Argument {
        name,
        given: by_position.next(),
    });
    for (name, value) in by_name {
        let mut free = bound.iter_mut().filter(|argument| argument.given.is_none());
        let argument = free.find(|argument| name.as_str() == Some(argument.name));
        let unknown = || {
            invalid(format!(
                "the argument `{}` is unknown or repeated",
                shorten(&name.to_string())
            ))
        };
        argument.ok_or_else(unknown)?.given = Some(value);
    }
    Ok(bound)
}

/// The value of an integer. As in Python, `true` is 1, and `1.0` is no integer.
pub(super) fn integer(value: &Value) -> Option<i128> {
    let is_float = value.is_number() && !value.is_integer();
    i128::try_from(value.clone()).ok().filter(|_| !is_float)
}

impl Argument {
    /// The value, unless it is omitted or `none`.
    pub(super) fn value(&self) -> Option<&Value> {
        self.given.as_ref().filter(|value| !value.is_none())
    }

    pub(super) fn required(&self) -> Result<&Value, Error> {
        let missing = || Error::new(ErrorKind::MissingArgument, self.name);
        self.given.as_ref().ok_or_else(missing)
    }

    pub(super) fn flag(&self, default: bool) -> bool {
        self.given.as_ref().map_or(default, Value::is_true)
    }

    pub(super) fn text(&self) -> Result<Option<&str>, Error> {
        let text = self.value().map(|value| value.as_str().ok_or(value));
        text.transpose()
            .map_err(|value| wrong_kind(&format!("`{}` must be a string", self.name), value))
    }

    /// The value of an integer, which may have been computed by a division, such as `8 / 2`.
    pub(super) fn number(&self, default: i64) -> Result<i64, Error> {
        self.value().map_or(Ok(default), |value| {
            let wrong = || wrong_kind(&format!("`{}` must be an integer", self.name), value);
            value.as_i64().ok_or_else(wrong)
        })
    }

    /// Like [`Argument::number`], but a negative number counts as 0.
    pub(super) fn count(&self, default: i64) -> Result<usize, Error> {
        Ok(usize::try_from(self.number(default)?).unwrap_or(0))
    }

    /// Like [`Argument::number`], but a negative or omitted number sets no limit.
    pub(super) fn limit(&self) -> Result<usize, Error> {
        Ok(usize::try_from(self.number(-1)?).unwrap_or(usize::MAX))
    }
}
