//! Merges the settings of `serve` or `fence-proxy` from their sources, without parsing the values.
//!
//! A flag overrides an environment variable, which overrides the TOML file, which overrides the
//! default. The command's flags define which settings exist. For the flag `--data-dir`, the key in
//! the file is `data_dir`, and the variable is the command's prefix followed by `DATA_DIR`.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, value_parser};
use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::OsString;
use std::fmt;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// The size limit of the settings file, about a hundred times what all settings need. Without it,
/// naming a device or a huge log by mistake would use up the memory.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The flags that are not settings, and so have no key in the file.
const FLAGS_ONLY: [&str; 3] = ["config", "check_config", "print_config"];

/// Variables by name.
pub type Environment = BTreeMap<String, String>;

/// The environment of this process. Invalid UTF-8 is replaced instead of causing a panic, because
/// the variables of other programs may contain any bytes.
#[must_use]
pub fn environment() -> Environment {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}

/// The flag `--config FILE`, which names the settings file.
#[must_use]
pub fn config_flag() -> Arg {
    Arg::new("config")
        .long("config")
        .value_name("FILE")
        .help("Read settings from this TOML file")
        .value_parser(value_parser!(PathBuf))
}

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The setting was not given, and has its default.
    Default,
    /// The file or directory with this path.
    File(PathBuf),
    /// The variable with this name.
    Environment(String),
    /// The command line.
    Flag,
}

impl Origin {
    /// How an error message refers to the setting `key` with this origin: `--data-dir` for a flag,
    /// and otherwise the key with its origin in parentheses.
    #[must_use]
    pub fn naming(&self, key: &str) -> String {
        match self {
            Self::Flag => format!("--{}", key.replace('_', "-")),
            _ => format!("{key} ({self})"),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => write!(f, "default"),
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Environment(name) => write!(f, "{name}"),
            Self::Flag => write!(f, "flag"),
        }
    }
}

/// The unparsed settings of one command.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// For each key, the values and the origin of the source with the highest precedence. A
    /// repeated flag or a TOML array gives several values, and a variable always gives one.
    pub values: BTreeMap<String, (Vec<OsString>, Origin)>,
    /// Errors in the file.
    pub mistakes: Vec<String>,
    /// Variables with the prefix that name no setting. They are not errors: Kubernetes sets
    /// `LEASEHOLD_PORT` for a Service named `leasehold`.
    pub unknown_variables: Vec<String>,
}

impl Sources {
    /// Merges all sources. `given` is the parsed command line of `command`.
    #[must_use]
    pub fn read(
        command: &Command,
        given: &ArgMatches,
        prefix: &str,
        environment: &Environment,
    ) -> Self {
        let (mut sources, keys) = (Self::default(), keys(command));
        let config_variable = format!("{prefix}CONFIG");
        let named =
            environment.get(&config_variable).filter(|path| !path.is_empty()).map(Path::new);
        if let Some(path) = given.get_one::<PathBuf>("config").map(PathBuf::as_path).or(named)
            && let Err(error) = sources.read_file(path, &keys)
        {
            sources.mistakes.push(format!("{}: {}", path.display(), error.to_string().trim()));
        }
        for (variable, value) in environment {
            let Some(key) = variable.strip_prefix(prefix) else { continue };
            let (key, origin) = (key.to_ascii_lowercase(), Origin::Environment(variable.clone()));
            if keys.contains_key(&key) {
                sources.values.insert(key, (vec![value.into()], origin));
            } else if *variable != config_variable {
                sources.unknown_variables.push(variable.clone());
            }
        }
        for (key, arg) in keys {
            let id = arg.get_id().as_str();
            let values = given.get_raw(id).into_iter().flatten().map(Into::into).collect();
            if given.value_source(id) == Some(ValueSource::CommandLine) {
                sources.values.insert(key, (values, Origin::Flag));
            } else {
                sources.values.entry(key).or_insert((values, Origin::Default));
            }
        }
        sources
    }

    fn read_file(&mut self, path: &Path, keys: &Keys<'_>) -> Result<(), Box<dyn Error>> {
        let has_switch = keys.values().any(|arg| !arg.get_action().takes_values());
        let file = path.display();
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err("the file is too large for settings: the limit is 1 MiB".into());
        }
        let text =
            String::from_utf8(bytes).map_err(|_| "the file is not UTF-8: save it as UTF-8")?;
        let table = text.parse::<toml::Table>().map_err(|error| {
            format!("{}{}", error.to_string().trim_end(), space_hint(&text, &error))
        })?;
        for (key, value) in table {
            let values = match value {
                toml::Value::String(text) => Some(vec![text.into()]),
                toml::Value::Integer(number) => Some(vec![number.to_string().into()]),
                toml::Value::Float(share) if key.ends_with("_ratio") => {
                    Some(vec![share.to_string().into()])
                }
                toml::Value::Boolean(on) if has_switch => Some(vec![on.to_string().into()]),
                toml::Value::Array(all) => all.iter().map(|it| Some(it.as_str()?.into())).collect(),
                _ => None,
            };
            if !keys.contains_key(&key) {
                let meant = key.trim_start_matches('-').replace('-', "_");
                let hint = keys.contains_key(&meant).then(|| format!("; write `{meant}`"));
                self.mistakes
                    .push(format!("{file}: unknown key `{key}`{}", hint.unwrap_or_default()));
            } else if let Some(values) = values {
                self.values.insert(key, (values, Origin::File(path.to_owned())));
            } else {
                self.mistakes.push(format!(
                    "{file}: `{key}` must be a string or a number, or a list of strings"
                ));
            }
        }
        Ok(())
    }
}

/// What to append to a TOML error whose line has a character that only looks like a space, as text
/// from a web page often does. It is empty for other errors.
#[must_use]
pub fn space_hint(text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = before.and_then(|before| text.lines().nth(before.matches('\n').count()));
    let space = line.unwrap_or_default().chars().find(|it| it.is_whitespace() && !it.is_ascii());
    let Some(space) = space else { return String::new() };
    let name = if space == '\u{a0}' { "a no-break space" } else { "an unusual space" };
    format!("; this line has {name} (U+{:04X}): type a plain space instead", u32::from(space))
}

type Keys<'a> = BTreeMap<String, &'a Arg>;

/// The flags of `command` that are settings, by key.
pub fn keys(command: &Command) -> Keys<'_> {
    let flags = command.get_arguments().map(|arg| (arg.get_id().as_str(), arg));
    let settings = flags.filter(|(flag, _)| !FLAGS_ONLY.contains(flag));
    settings.map(|(flag, arg)| (flag.replace('-', "_"), arg)).collect()
}
