//! Merges the three sources of the settings of `leasehold fence-proxy`: flags, environment
//! variables and the `--config` file, in that order of precedence.
//!
//! The winning value of each setting is written as a flag, and clap parses the resulting command
//! line. So a value is validated in the same way, wherever it came from.

use super::args::command;
use crate::failure::Failure;
use crate::service::{CREDENTIAL, CREDENTIAL_COMMAND, HEADERS, SERVER};
use crate::settings::{Environment, Origin, Sources, keys};
use clap::{Arg, ArgAction, ArgMatches, Command};
use std::ffi::OsString;

/// The prefix of the proxy's variables. It differs from that of `leasehold serve`, because both may
/// run in one environment, and both have a setting `listen`.
const PREFIX: &str = "LEASEHOLD_FENCE_PROXY_";
/// Separates several values in one variable. It is not a comma, because a pattern of `--protect`
/// may contain commas.
const SEPARATOR: char = ';';
/// Keys of the file, each with a variable that all client commands read. If the variable is set,
/// the file's value is dropped. It would otherwise become a flag, and override the variable.
const CLIENT_VARIABLES: [(&str, &str); 4] = [
    ("server", SERVER),
    ("credential_file", CREDENTIAL),
    ("credential_command", CREDENTIAL),
    ("credential_command", CREDENTIAL_COMMAND),
];
/// Settings that have no variable with [`PREFIX`], each with what to use instead. Other unknown
/// variables cause only a warning, but these are errors: a proxy that ignored them would call
/// another service than intended, or call it without its credential or headers.
const MISPLACED: [(&str, &str); 3] =
    [("server", SERVER), ("credential_file", "--credential-file"), ("header", HEADERS)];

/// Returns the settings from all sources, and the unknown variables to warn about.
pub(super) fn complete(
    given: &ArgMatches,
    environment: &Environment,
) -> Result<(ArgMatches, Vec<String>), Failure> {
    let command = command();
    let Sources { values, mut mistakes, mut unknown_variables } =
        Sources::read(&command, given, PREFIX, environment);
    for variable in environment.keys() {
        let key = variable.strip_prefix(PREFIX).unwrap_or_default().to_ascii_lowercase();
        if let Some((_, cure)) = MISPLACED.iter().find(|(name, _)| *name == key) {
            mistakes.push(format!("{variable}: there is no such setting; use {cure}"));
        }
    }
    let is_set = |variable: &str| environment.get(variable).is_some_and(|it| !it.is_empty());
    let mut line = Vec::new();
    for (key, arg) in keys(&command) {
        let (values, origin) = &values[&key];
        let overridden = CLIENT_VARIABLES.iter().any(|(name, by)| *name == key && is_set(by));
        let values = match origin {
            Origin::Default => continue,
            Origin::File(_) if overridden => continue,
            Origin::Environment(name) => {
                environment[name].split(SEPARATOR).map(|value| value.trim().into()).collect()
            }
            Origin::File(_) | Origin::Flag => values.clone(),
        };
        match to_flags(arg, &values) {
            Ok(flags) => line.extend(flags),
            Err(why) => mistakes.push(format!("{}: {why}", origin.naming(&key))),
        }
    }
    if !mistakes.is_empty() {
        return Err(Failure::Usage(mistakes.join("; ")));
    }
    unknown_variables.retain(|name| !is_from_kubernetes(name, environment));
    Ok((parse(command, &line).map_err(Failure::Usage)?, unknown_variables))
}

/// Whether Kubernetes has set `variable`, which then deserves no warning. For each Service it sets
/// `NAME_SERVICE_HOST`, `NAME_SERVICE_PORT*` and `NAME_PORT*`, and for a Service named
/// `leasehold-fence-proxy` these start with [`PREFIX`].
fn is_from_kubernetes(variable: &str, environment: &Environment) -> bool {
    let services = environment.keys().filter_map(|name| name.strip_suffix("SERVICE_HOST"));
    let mut rests = services.filter_map(|service| variable.strip_prefix(service));
    rests.any(|rest| rest.starts_with("SERVICE_") || rest.starts_with("PORT"))
}

/// Writes the `values` of one setting as command-line flags, and checks that they parse.
fn to_flags(arg: &Arg, values: &[OsString]) -> Result<Vec<OsString>, String> {
    let flag = OsString::from(format!("--{}", arg.get_long().unwrap_or_default()));
    let flags = match (arg.get_action(), values) {
        (ArgAction::SetTrue, [on]) if on == "true" => vec![flag],
        (ArgAction::SetTrue, [on]) if on == "false" => Vec::new(),
        (ArgAction::SetTrue, _) => return Err("the value must be true or false".to_owned()),
        (ArgAction::Append, _) | (_, [_]) => {
            values.iter().map(|it| OsString::from_iter([&*flag, "=".as_ref(), &**it])).collect()
        }
        _ => return Err("this setting takes exactly one value".to_owned()),
    };
    // Parse this setting by itself, so that the caller can say which variable or key is wrong.
    parse(Command::new("alone").arg(arg.clone()), &flags).map(|_| flags)
}

fn parse(command: Command, line: &[OsString]) -> Result<ArgMatches, String> {
    command.no_binary_name(true).try_get_matches_from(line).map_err(|error| {
        let text = error.to_string();
        text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tempfile::NamedTempFile;

    fn completed(flags: &[&str], environment: &[(&str, &str)]) -> Result<ArgMatches, String> {
        let given = command().no_binary_name(true).try_get_matches_from(flags);
        let pairs =
            environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let completed = complete(&given.expect("flags that exist"), &pairs.collect());
        completed.map(|(given, _)| given).map_err(|failure| failure.detail())
    }

    fn file(text: &str) -> NamedTempFile {
        let file = NamedTempFile::new().expect("a file");
        std::fs::write(&file, text).expect("it is writable");
        file
    }

    fn path(file: &NamedTempFile) -> &str {
        file.path().to_str().expect("a plain path")
    }

    fn all(given: &ArgMatches, name: &str) -> Vec<String> {
        given.get_many::<String>(name).into_iter().flatten().cloned().collect()
    }

    #[test]
    fn flags_go_before_the_environment_and_that_before_a_file() {
        let file = file(
            "upstream = \"http://file:1\"\nwait_max = \"1s\"\ndrain = \"1s\"\nwaiting_max = 1\n\
             strict = true\nprotect = [\"/a/**\", \"/b={x}\"]\n",
        );
        let environment = [
            ("LEASEHOLD_FENCE_PROXY_WAIT_MAX", "2s"),
            ("LEASEHOLD_FENCE_PROXY_DRAIN", "2s"),
            ("LEASEHOLD_FENCE_PROXY_MAKES_ONLY", "POST /a; POST /b"),
            ("LEASEHOLD_LISTEN", "that of a node"),
            ("LEASEHOLD_SERVER", "http://x"),
        ];
        let given =
            completed(&["--config", path(&file), "--drain", "3s"], &environment).expect("settings");
        let time = |name| *given.get_one::<Duration>(name).expect("a time");
        let seconds = Duration::from_secs;
        assert_eq!((time("wait-max"), time("drain")), (seconds(2), seconds(3)));
        assert_eq!(all(&given, "upstream"), ["http://file:1"]);
        assert_eq!(given.get_one::<usize>("waiting-max"), Some(&1));
        assert!(given.get_flag("strict"));
        assert_eq!(all(&given, "protect"), ["/a/**", "/b={x}"]);
        assert_eq!(all(&given, "makes_only"), ["POST /a", "POST /b"]);
    }

    #[test]
    fn what_the_command_line_says_stays_as_it_is() {
        let flags =
            ["--protect", "/a", "--protect=-x", "--strict", "--server", "a", "--server", "b"];
        let given =
            completed(&flags, &[("LEASEHOLD_FENCE_PROXY_PROTECT", "/c")]).expect("settings");
        assert_eq!(all(&given, "protect"), ["/a", "-x"]);
        assert_eq!(all(&given, "server"), ["a", "b"]);
        assert!(given.get_flag("strict"));
        let given = completed(&[], &[("LEASEHOLD_FENCE_PROXY_STRICT", "false")]).expect("settings");
        assert!(!given.get_flag("strict"));
    }

    #[test]
    fn the_variables_of_the_service_count_before_a_file() {
        let file = file("server = [\"a\", \"b\"]\ncredential_file = \"c\"\n");
        let servers = |environment: &[_]| {
            all(&completed(&["--config", path(&file)], environment).expect("settings"), "server")
        };
        assert_eq!(servers(&[]), ["a", "b"]);
        assert_eq!(servers(&[("LEASEHOLD_SERVER", "")]), ["a", "b"]);
        assert!(servers(&[("LEASEHOLD_SERVER", "x")]).is_empty());
    }

    #[test]
    fn a_no_break_space_is_named_if_it_is_in_the_wrong_line() {
        let mistake = |text: &str| {
            let file = file(text);
            completed(&["--config", path(&file)], &[]).expect_err("it is no TOML")
        };
        for text in ["strict = true\ndrain\u{a0}= \"1s\"\n", "drain =\u{a0}\"1s\"\n"] {
            let message = mistake(text);
            assert!(message.contains("a no-break space (U+00A0)"), "{message}");
        }
        assert!(!mistake("# a\u{a0}comment\ndrain = soon\n").contains("U+00A0"));
    }

    #[test]
    fn all_mistakes_are_reported_at_once_and_with_their_origin() {
        let file = file("wait_max = \"soon\"\nnonsense = 1\nconfig = \"x\"\ndrain = 1.5\n");
        let environment = [
            ("LEASEHOLD_FENCE_PROXY_LISTEN", "here"),
            ("LEASEHOLD_FENCE_PROXY_STRICT", "perhaps"),
            ("LEASEHOLD_FENCE_PROXY_SERVER", "x"),
            ("LEASEHOLD_FENCE_PROXY_HEAD_MAX", "1;2"),
        ];
        let message = completed(&["--config", path(&file)], &environment).expect_err("mistakes");
        let name = path(&file);
        for one in [
            format!("wait_max ({name}): "),
            format!("{name}: unknown key `nonsense`"),
            format!("{name}: unknown key `config`"),
            format!("{name}: `drain` must be a string"),
            "listen (LEASEHOLD_FENCE_PROXY_LISTEN): ".to_owned(),
            "strict (LEASEHOLD_FENCE_PROXY_STRICT): ".to_owned(),
            "LEASEHOLD_FENCE_PROXY_SERVER: there is no such setting".to_owned(),
            "head_max (LEASEHOLD_FENCE_PROXY_HEAD_MAX): this setting takes exactly one value"
                .to_owned(),
        ] {
            assert!(message.contains(&one), "{one} is not in {message}");
        }
        assert!(completed(&["--config", "/nowhere/at/all"], &[]).is_err());
    }
}
