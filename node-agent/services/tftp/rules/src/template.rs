//! Renders a Jinja template for one client, from the request and from tables. Pure.
//!
//! The engine is MiniJinja. `dialect`, `filters`, `methods` and `mutable` add what Python's Jinja2 has and it lacks.

mod depth;
mod dialect;
mod error;
mod filters;
mod methods;
mod mutable;
mod output;
mod request;
mod source;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value};
use serde::{Deserialize, Serialize};
use tftp_files::path::FilePath;

pub(crate) use error::TemplateError;
use output::Output;
pub(crate) use output::{OUTPUT_BYTES_MAX, Rendered};
use request::Asked;
pub use request::TemplateRequest;
use source::{Options, Source};
pub(crate) use table::Table;

/// The engine's fuel limit for one rendering. A step is one instruction, or 64 bytes of created data. A table row that
/// renders eight lines of three values takes about 150 steps, so 10,000 rows need less than a third of the limit.
const STEPS_MAX: u64 = 5_000_000;
/// Maximum number of different names that one rendering includes, imports or extends.
const INCLUDES_MAX: usize = 64;
/// How an XML file begins.
const XML_DECLARATION: &str = "<?xml ";

/// Reads the file that a template includes under this name. `None` if there is no such file.
pub(crate) type Loader = Arc<dyn Fn(&str) -> Result<Option<Vec<u8>>, String> + Send + Sync>;

/// The variables that a template can use.
#[derive(Debug, Clone)]
pub(crate) struct Variables<'a> {
    /// Available as `request`, and its client as `address`.
    pub(crate) request: &'a TemplateRequest,
    /// The named capture groups of the rules that selected the template.
    pub(crate) groups: &'a [(String, String)],
    /// The parsed tables, each with the path of its file.
    pub(crate) tables: Vec<(&'a FilePath, Table)>,
}

/// What is wrong with a template or table, as far as that shows without a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// The first fault, with a message for the file's author.
    pub(crate) fault: Option<(Severity, String)>,
    /// The names that a template includes, imports or extends, unless it computes them.
    pub(crate) includes: Vec<String>,
}

/// How much a fault matters, from mild to bad.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Severity {
    /// Some clients may get a wrong file, or none.
    Flawed,
    /// No client gets a file.
    Broken,
}

impl Finding {
    /// The finding for a file that cannot be used at all.
    pub(crate) fn broken(reason: String) -> Self {
        Self {
            fault: Some((Severity::Broken, reason)),
            includes: Vec::new(),
        }
    }

    /// Checks the table `path`.
    pub(crate) fn of_table(path: &FilePath, bytes: Vec<u8>) -> Self {
        match Table::parse(path, bytes) {
            Ok(table) => Self {
                fault: table.flaw.map(|flaw| (Severity::Flawed, flaw)),
                includes: Vec::new(),
            },
            Err(reason) => Self::broken(reason),
        }
    }

    /// Checks a template's syntax, and that its filters exist.
    pub(crate) fn of_template(bytes: Vec<u8>) -> Self {
        let source = match Source::parse(bytes) {
            Ok(source) => source,
            Err(reason) => return Self::broken(reason),
        };
        let environment = environment(source.options, Arc::default());
        if let Err(error) = environment.template_from_str(&source.text) {
            let line = error.line().map(|line| line + source.header_lines);
            return Self::broken(error::explain(&error, line));
        }
        let mut state = environment.empty_state();
        let unknown = source.filters.iter().find(|(name, _)| {
            let exists = state.perform_test("filter", &[Value::from(name.as_str())]);
            !exists.unwrap_or(true)
        });
        let flaw = unknown.map(|(name, line)| {
            let line = line + source.header_lines;
            format!("line {line}: there is no filter `{}`", error::shorten(name))
        });
        Self {
            fault: flaw.map(|flaw| (Severity::Flawed, flaw)),
            includes: source.includes.into_iter().take(INCLUDES_MAX).collect(),
        }
    }
}

/// Renders the template `path`, whose content is `template`.
///
/// A self-referential or endlessly nested value still overflows the stack, so call this in a process that may crash.
pub(crate) fn render_template(
    path: &FilePath,
    template: Vec<u8>,
    variables: &Variables<'_>,
    loader: Loader,
) -> Result<Rendered, TemplateError> {
    let source = Source::parse(template).map_err(TemplateError::Failed)?;
    let rendering = Rendering {
        source: &source,
        asked: Arc::new(Asked::new(variables.request, variables.groups)),
        variables,
        included: Arc::new(Included {
            loader,
            sources: Mutex::default(),
        }),
    };
    let looks_like_xml = is_xml_name(path.as_str())
        || is_xml_name(&variables.request.name)
        || starts_like_xml(source.text.as_bytes());
    let mut is_xml = source.options.autoescape.unwrap_or(looks_like_xml);
    let mut text = rendering.run(is_xml)?;
    // The XML declaration can follow a tag, or come from the template that this one extends.
    if !is_xml
        && source.options.autoescape.is_none()
        && starts_like_xml(&text.bytes)
        && rendering.has_xml_declaration()
    {
        is_xml = true;
        text = rendering.run(is_xml)?;
    }
    Ok(Rendered {
        bytes: source.encode(text.bytes, is_xml).map_err(TemplateError::Failed)?,
        // An author who sets `autoescape` has decided, and a client's own text must not raise an alarm.
        escapes_twice: text.escapes_twice
            && source.options.autoescape.is_none()
            && !rendering.asked.has_ampersand,
    })
}

/// One template with everything that it needs for one client.
struct Rendering<'a> {
    source: &'a Source,
    variables: &'a Variables<'a>,
    asked: Arc<Asked>,
    included: Arc<Included>,
}

/// The files that a rendering has included so far.
struct Included {
    loader: Loader,
    /// `None` for a name without a file.
    sources: Mutex<BTreeMap<String, Option<Source>>>,
}

impl Rendering<'_> {
    /// Returns the output in UTF-8.
    fn run(&self, is_xml: bool) -> Result<Rendered, TemplateError> {
        let options = self.source.options;
        let mut environment = environment(options, self.asked.clone());
        environment.set_auto_escape_callback(move |name| {
            if is_xml || options.autoescape.is_none() && is_xml_name(name) {
                output::XML
            } else {
                AutoEscape::None
            }
        });
        let included = self.included.clone();
        environment.set_loader(move |name| included.load(name));
        let mut output = Output::attach(&mut environment);
        let rendered = environment
            .template_from_str(&self.source.text)
            .and_then(|template| template.render_captured_to(self.values(), &mut output).map(drop));
        let misses = self.variables.tables.iter();
        let misses = Vec::from_iter(misses.flat_map(|(_, table)| table.take_misses()));
        output
            .finish(rendered)
            .map_err(|error| self.explain(&error, &misses))
    }

    /// Later variables hide earlier ones of the same name.
    fn values(&self) -> BTreeMap<String, Value> {
        let Variables {
            request,
            groups,
            tables,
        } = self.variables;
        let mut values = BTreeMap::from([
            ("address".to_owned(), Value::from(request.client.to_string())),
            ("request".to_owned(), self.asked.value.clone()),
        ]);
        for (path, table) in tables {
            values.insert(variable(path), table.value.clone());
        }
        let groups = groups.iter();
        values.extend(groups.map(|(name, text)| (name.clone(), Value::from(text.as_str()))));
        values
    }

    /// `misses` are the keys that the template has looked up in its tables in vain.
    fn explain(&self, error: &Error, misses: &[String]) -> TemplateError {
        let cause = error::innermost(error);
        let sources = lock(&self.included.sources);
        let included = cause
            .name()
            .and_then(|name| Some((name, sources.get(name)?.as_ref()?)));
        let header_lines = included.map_or(self.source, |(_, source)| source).header_lines;
        let mut reason = error::explain(cause, cause.line().map(|line| line + header_lines));
        if let Some((name, _)) = included {
            reason = format!("in {}: {reason}", error::shorten(name));
        }
        let mut absent = sources.iter().filter(|(_, source)| source.is_none());
        let lacks_own_file = cause.kind() == ErrorKind::TemplateNotFound
            && absent.any(|(name, _)| {
                self.asked.has(name) && cause.detail().is_some_and(|detail| detail.contains(name))
            });
        if lacks_own_file || error::declines(cause, &self.asked, misses) {
            TemplateError::Declined(reason)
        } else {
            TemplateError::Failed(reason)
        }
    }

    fn has_xml_declaration(&self) -> bool {
        let included = lock(&self.included.sources);
        let mut sources = included.values().flatten().chain([self.source]);
        sources.any(|source| source.text.contains(XML_DECLARATION))
    }
}

impl Included {
    fn load(&self, name: &str) -> Result<Option<String>, Error> {
        let failed = |reason: String| Error::new(ErrorKind::BadInclude, format!("{name}: {reason}"));
        let mut sources = lock(&self.sources);
        if !sources.contains_key(name) {
            if sources.len() == INCLUDES_MAX {
                return Err(failed(format!("more than {INCLUDES_MAX} files are included")));
            }
            let bytes = (self.loader)(name).map_err(failed)?;
            let source = bytes.map(Source::parse).transpose().map_err(failed)?;
            sources.insert(name.to_owned(), source);
        }
        Ok(sources[name].as_ref().map(|source| source.text.clone()))
    }
}

fn environment<'a>(options: Options, asked: Arc<Asked>) -> Environment<'a> {
    let mut environment = Environment::new();
    environment.set_debug(true);
    environment.set_undefined_behavior(if options.strict_undefined {
        UndefinedBehavior::SemiStrict
    } else {
        UndefinedBehavior::Lenient
    });
    environment.set_syntax(options.syntax());
    environment.set_fuel(Some(STEPS_MAX));
    environment.set_unknown_method_callback(methods::call);
    filters::add_to(&mut environment, asked);
    environment
}

/// Whether a name ends like that of an XML or HTML file, or of a template for one.
fn is_xml_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let mut extensions = name.rsplit('.').take(name.matches('.').count());
    let own = extensions.find(|extension| !["j2", "jinja", "jinja2", "tpl"].contains(extension));
    matches!(own, Some("xml" | "html" | "htm"))
}

fn starts_like_xml(text: &[u8]) -> bool {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    text.trim_ascii_start().starts_with(XML_DECLARATION.as_bytes())
}

/// The name of a table's variable: `phones` for `lab/phones.json`.
fn variable(path: &FilePath) -> String {
    let name = path.as_str().rsplit('/').next().unwrap_or_default();
    let stem = name.split('.').next().unwrap_or_default();
    stem.replace(|character: char| !character.is_ascii_alphanumeric(), "_")
}

/// The engine requires shared values to be `Sync`, although one thread renders.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
