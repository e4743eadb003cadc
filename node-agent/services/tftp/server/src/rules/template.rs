//! Renders a Jinja template for one client, from the request and from tables. Pure.
//!
//! The engine is MiniJinja. `lower` and `operators` give its operators Python's meaning, and `filters`, `methods`,
//! `mutable` and `text` do so for its values. `trial` finds out what a change of the files does to the devices.

mod arguments;
mod depth;
mod error;
mod filters;
mod formats;
mod lower;
mod methods;
mod mutable;
mod operators;
mod output;
mod request;
mod source;
mod table;
#[cfg(test)]
mod tests;
mod text;
pub(crate) mod trial;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;

pub(crate) use error::TemplateError;
pub(crate) use output::OUTPUT_BYTES_MAX;
use output::Output;
use request::Asked;
pub use request::TemplateRequest;
use source::{Options, Source};
pub(crate) use table::Table;
pub use table::{SheetRows, sheet_rows};

/// The engine's fuel limit for one rendering. A step is one instruction, or 64 bytes of created data. A table row that
/// renders eight lines of three values takes about 150 steps, so 10,000 rows need less than a third of the limit.
const STEPS_MAX: u64 = 5_000_000;
/// Further steps for each row of a rendering's tables, so that a template can list the largest ones.
const STEPS_PER_ROW: u64 = 100;
/// The name of the rendered template in the engine. No file has it.
const OWN_NAME: &str = "\0";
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
    /// For each name that it computes: the constant texts at its start and its end.
    pub(crate) computed_includes: Vec<(String, String)>,
    /// Whether a table has no rows.
    pub(crate) is_empty: bool,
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
            ..Self::default()
        }
    }

    /// Checks the table `path`.
    pub(crate) fn of_table(path: &FilePath, bytes: Vec<u8>) -> Self {
        match Table::parse(path, bytes) {
            Ok(table) => Self {
                is_empty: table.len() == Some(0),
                fault: table.flaw.map(|flaw| (Severity::Flawed, flaw)),
                ..Self::default()
            },
            Err(reason) => Self::broken(reason),
        }
    }

    /// Checks a template's syntax, and that its filters exist.
    pub(crate) fn of_template(bytes: Vec<u8>) -> Self {
        let source = match Source::parse(bytes, None) {
            Ok(source) => source,
            Err(reason) => return Self::broken(reason),
        };
        let environment = environment(source.options);
        if let Err(error) = environment.template_from_str(&source.lowered.text) {
            let line = error.line().map(|line| line + source.header_lines);
            return Self::broken(error::explain(&error, line));
        }
        let mut state = environment.empty_state();
        let unknown = source.lowered.filters.iter().find(|(name, _)| {
            let exists = state.perform_test("filter", &[Value::from(name.as_str())]);
            !exists.unwrap_or(true)
        });
        let flaw = unknown.map(|(name, line)| {
            let line = line + source.header_lines;
            format!("line {line}: there is no filter `{}`", error::shorten(name))
        });
        Self {
            fault: flaw.map(|flaw| (Severity::Flawed, flaw)),
            includes: source
                .lowered
                .includes
                .iter()
                .take(INCLUDES_MAX)
                .cloned()
                .collect(),
            computed_includes: source
                .lowered
                .computed_includes
                .iter()
                .take(INCLUDES_MAX)
                .cloned()
                .collect(),
            is_empty: false,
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
) -> Result<Vec<u8>, TemplateError> {
    let mut template = Template::parse(path, template, loader).map_err(TemplateError::Failed)?;
    template.render(variables).file
}

/// A parsed template. It keeps what it has compiled and included, so it suits many requests with the same tables.
pub(crate) struct Template {
    path: FilePath,
    source: Source,
    included: Arc<Included>,
    /// The engine for plain text, and the one for XML.
    engines: [Option<(Environment<'static>, Output)>; 2],
    /// Whether the output is only compared, and never sent.
    is_on_trial: bool,
}

/// The result of [`Template::render`].
struct Rendering {
    file: Result<Vec<u8>, TemplateError>,
    /// The keys that the template has looked up in its tables in vain.
    misses: Vec<String>,
    /// The query parameters that it has looked for in vain.
    missing_parameters: Vec<String>,
}

/// The files that a template has included so far.
struct Included {
    loader: Loader,
    /// The options of the rendered template.
    options: Options,
    /// `None` for a name without a file.
    sources: Mutex<BTreeMap<String, Option<Source>>>,
}

impl Template {
    /// Parses the file `path`. The error is meant for the template's author.
    pub(crate) fn parse(path: &FilePath, bytes: Vec<u8>, loader: Loader) -> Result<Self, String> {
        let source = Source::parse(bytes, None)?;
        Ok(Self {
            path: path.clone(),
            included: Arc::new(Included {
                loader,
                options: source.options,
                sources: Mutex::default(),
            }),
            source,
            engines: [None, None],
            is_on_trial: false,
        })
    }

    /// Whether the template includes, imports or extends any file.
    pub(crate) const fn has_includes(&self) -> bool {
        !self.source.lowered.includes.is_empty() || !self.source.lowered.computed_includes.is_empty()
    }

    fn render(&mut self, variables: &Variables<'_>) -> Rendering {
        // Each device may include files of its own, and those of earlier requests must not use up its limit.
        let mut included = self.included.sources.lock();
        if included.len() > INCLUDES_MAX / 4 {
            included.clear();
            self.engines = [None, None];
        }
        drop(included);
        let (asked, mut misses) = (Asked::new(variables.request, variables.groups), Vec::new());
        let file = self.file(variables, &asked, &mut misses);
        Rendering {
            file,
            misses,
            missing_parameters: asked.take_missing_parameters().collect(),
        }
    }

    fn file(
        &mut self,
        variables: &Variables<'_>,
        asked: &Asked,
        misses: &mut Vec<String>,
    ) -> Result<Vec<u8>, TemplateError> {
        let autoescape = self.source.options.autoescape;
        let looks_like_xml = is_xml_name(self.path.as_str())
            || is_xml_name(&variables.request.name)
            || starts_like_xml(self.source.lowered.text.as_bytes());
        let mut is_xml = autoescape.unwrap_or(looks_like_xml);
        let text = loop {
            let text = self.run(is_xml, variables, asked);
            *misses = Vec::from_iter(variables.tables.iter().flat_map(|(_, table)| table.take_misses()));
            let text = text.map_err(|error| self.explain(&error, asked, misses))?;
            // The XML declaration can follow a tag, or come from the template that this one extends.
            if is_xml || autoescape.is_some() || !starts_like_xml(&text) || !self.has_xml_declaration() {
                break text;
            }
            is_xml = true;
        };
        self.source.encode(text, is_xml).map_err(TemplateError::Failed)
    }

    /// Returns the output in UTF-8.
    fn run(&mut self, is_xml: bool, variables: &Variables<'_>, asked: &Asked) -> Result<Vec<u8>, Error> {
        let engine = match self.engines[usize::from(is_xml)].take() {
            Some(engine) => engine,
            None => self.compile(is_xml, variables)?,
        };
        let (environment, output) = self.engines[usize::from(is_xml)].insert(engine);
        let template = environment.get_template(OWN_NAME)?;
        let rendered = template.render_captured_to(variables.values(asked), &mut *output);
        output.finish(rendered.map(drop))
    }

    fn compile(
        &self,
        is_xml: bool,
        variables: &Variables<'_>,
    ) -> Result<(Environment<'static>, Output), Error> {
        let options = self.source.options;
        let mut environment = environment(options);
        let rows: usize = variables.tables.iter().filter_map(|(_, table)| table.len()).sum();
        environment.set_fuel(Some(STEPS_MAX + STEPS_PER_ROW * rows as u64));
        environment.set_auto_escape_callback(move |name| {
            if is_xml || options.autoescape.is_none() && is_xml_name(name) {
                output::XML
            } else {
                AutoEscape::None
            }
        });
        if self.is_on_trial {
            environment.add_global(filters::SKIPS_HASHING, true);
        }
        let included = self.included.clone();
        environment.set_loader(move |name| included.load(name));
        let output = Output::attach(&mut environment);
        environment.add_template_owned(OWN_NAME, self.source.lowered.text.clone())?;
        Ok((environment, output))
    }

    /// `misses` are the keys that the template has looked up in its tables in vain.
    fn explain(&self, error: &Error, asked: &Asked, misses: &[String]) -> TemplateError {
        let cause = error::innermost(error);
        let sources = self.included.sources.lock();
        let included = cause
            .name()
            .and_then(|name| Some((name, sources.get(name)?.as_ref()?)));
        let header_lines = included.map_or(&self.source, |(_, source)| source).header_lines;
        let mut reason = error::explain(cause, cause.line().map(|line| line + header_lines));
        if let Some((name, _)) = included {
            reason = format!("in {}: {reason}", error::shorten(name));
        }
        let mut absent = sources.iter().filter(|(_, source)| source.is_none());
        let lacks_own_file = cause.kind() == ErrorKind::TemplateNotFound
            && absent.any(|(name, _)| {
                asked.has(name) && cause.detail().is_some_and(|detail| detail.contains(name))
            });
        if lacks_own_file || error::declines(cause, asked, misses) {
            TemplateError::Declined(reason)
        } else {
            TemplateError::Failed(reason)
        }
    }

    fn has_xml_declaration(&self) -> bool {
        let included = self.included.sources.lock();
        let mut sources = included.values().flatten().chain([&self.source]);
        sources.any(|source| source.lowered.text.contains(XML_DECLARATION))
    }
}

impl Variables<'_> {
    /// Later variables hide earlier ones of the same name.
    fn values(&self, asked: &Asked) -> BTreeMap<String, Value> {
        let mut values = BTreeMap::from([
            ("address".to_owned(), Value::from(self.request.client.to_string())),
            ("request".to_owned(), asked.value.clone()),
        ]);
        for (path, table) in &self.tables {
            values.insert(variable(path), table.value.clone());
        }
        let groups = self.groups.iter();
        values.extend(groups.map(|(name, text)| (name.clone(), Value::from(text.as_str()))));
        values
    }
}

impl Included {
    fn load(&self, name: &str) -> Result<Option<String>, Error> {
        let failed = |reason: String| Error::new(ErrorKind::BadInclude, format!("{name}: {reason}"));
        let mut sources = self.sources.lock();
        if !sources.contains_key(name) {
            if sources.len() == INCLUDES_MAX {
                return Err(failed(format!("more than {INCLUDES_MAX} files are included")));
            }
            let bytes = (self.loader)(name).map_err(failed)?;
            let source = bytes.map(|bytes| Source::parse(bytes, Some(self.options)));
            let source = source.transpose().map_err(failed)?;
            sources.insert(name.to_owned(), source);
        }
        Ok(sources[name].as_ref().map(|source| source.lowered.text.clone()))
    }
}

fn environment(options: Options) -> Environment<'static> {
    // Clones share the filters.
    static SHARED: LazyLock<Environment<'static>> = LazyLock::new(|| {
        let mut environment = Environment::new();
        environment.set_debug(true);
        environment.set_unknown_method_callback(methods::call);
        filters::add_to(&mut environment);
        operators::add_to(&mut environment);
        environment
    });
    let mut environment = SHARED.clone();
    environment.set_undefined_behavior(if options.strict_undefined {
        UndefinedBehavior::SemiStrict
    } else {
        UndefinedBehavior::Lenient
    });
    environment.set_syntax(options.lowered_syntax());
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
