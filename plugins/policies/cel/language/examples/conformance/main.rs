//! Runs the conformance tests of CEL (the `.textproto` files of google/cel-spec) through this
//! crate's compiler and evaluator.
//!
//! Types are always checked, as they are for a real rule, even if a test asks to skip that. So a
//! test can be *right*, *refused* by the compiler, or *wrong*. Each test that is not right is
//! listed on standard error. The exit code is 1 if any is wrong, or if too few are right.

mod textproto;

use std::{env, ffi::OsStr, fs, io, process::ExitCode};

use cel_language::{Compiler, Evaluator, Kind, Type, Value};
use textproto::Node;

/// The percentage of the tests without protobuf messages that must be right.
const RIGHT_PERCENT_MIN: usize = 90;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    /// The test gave the expected value, or the expected error at run time.
    Right,
    Refused,
    Wrong,
}

fn main() -> ExitCode {
    let [_, folder] = &Vec::from_iter(env::args_os())[..] else {
        eprintln!("usage: conformance FOLDER, which has .textproto files of cel-spec");
        return ExitCode::from(64);
    };
    let files = match read(folder) {
        Ok(files) => files,
        Err(error) => {
            eprintln!("cannot read {}: {error}", folder.display());
            return ExitCode::from(66);
        }
    };
    // The number of tests with each verdict: first those without protobuf messages, then those
    // with.
    let mut counts = [[0; 3]; 2];
    let sections = files.iter().flat_map(|file| file.all("section"));
    for case in sections.flat_map(|section| section.all("test")) {
        let source = case.get("expr").map_or("", Node::text);
        let (verdict, got) =
            run(case, source).unwrap_or((Verdict::Wrong, "cannot read the case".into()));
        if verdict != Verdict::Right {
            eprintln!("{verdict:?}: {source:?}: {got}");
        }
        counts[usize::from(builds_message(source))][verdict as usize] += 1;
    }
    for (group, [right, refused, wrong]) in ["without", "with"].into_iter().zip(counts) {
        println!("{group} protobuf: {right} right, {refused} refused at bind time, {wrong} wrong");
    }
    match counts {
        [[right @ (1..), refused, 0], [.., 0]]
            if 100 * right >= RIGHT_PERCENT_MIN * (right + refused) =>
        {
            ExitCode::SUCCESS
        }
        _ => ExitCode::FAILURE,
    }
}

fn read(folder: &OsStr) -> io::Result<Vec<Node>> {
    let paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "textproto"));
    paths.sort();
    paths.iter().map(|path| Ok(textproto::message(&mut &fs::read(path)?[..]))).collect()
}

/// Whether an expression seems to construct a protobuf message, which this crate does not support.
fn builds_message(source: &str) -> bool {
    source.contains("TestAllTypes") || (source.contains("protobuf") && source.contains('{'))
}

/// Runs one test, and returns the verdict and a description of the result. Returns `None` if the
/// test cannot be read.
fn run(case: &Node, source: &str) -> Option<(Verdict, String)> {
    let mut declared = Vec::new();
    for variable in case.all("type_env") {
        declared
            .push((variable.get("name")?.text(), type_of(variable.get("ident")?.get("type")?)?));
    }
    let code = match Compiler::new(&declared).compile(source, Kind::Dyn) {
        Ok(code) => code,
        Err(mistake) => return Some((Verdict::Refused, mistake.message)),
    };
    let mut values = Vec::new();
    for (name, _) in &declared {
        let binding =
            case.all("bindings").find(|one| one.get("key").map(Node::text) == Some(name))?;
        values.push(value_of(binding.get("value")?.get("value")?)?);
    }
    let variable = |index: usize| Some(values[index]);
    let got = Evaluator::new(&variable).run(&code);
    // A test without an expected value or error expects `true`.
    let is_right = match (&got, case.get("value")) {
        _ if case.get("eval_error").is_some() => got.is_err(),
        (Ok(Value::Type(kind)), Some(wanted)) => {
            wanted.get("type_value")?.text() == kind.identifier()
        }
        // Unlike CEL's equality, this tells 1 from 1.0, and 0.0 from -0.0.
        (Ok(value), Some(wanted)) => format!("{value:?}") == format!("{:?}", value_of(wanted)?),
        (Ok(value), None) => matches!(value, Value::Bool(true)),
        (Err(_), _) => false,
    };
    Some((if is_right { Verdict::Right } else { Verdict::Wrong }, format!("{got:?}")))
}

fn type_of(node: &Node) -> Option<Type> {
    let (form, inner) = node.fields.first()?;
    let parameter = |name| Some(&*Box::leak(Box::new(type_of(inner.get(name)?)?)));
    Some(Type::Plain(match (form.as_str(), inner.text()) {
        ("list_type", _) => return Some(Type::List(parameter("elem_type")?)),
        ("map_type", _) => {
            let Type::Plain(key) = parameter("key_type")? else { return None };
            return Some(Type::Map(*key, parameter("value_type")?));
        }
        ("null", _) => Kind::Null,
        (_, "BOOL") => Kind::Bool,
        (_, "INT64") => Kind::Int,
        (_, "UINT64") => Kind::Uint,
        (_, "DOUBLE") => Kind::Double,
        (_, "STRING") => Kind::String,
        (_, "BYTES") => Kind::Bytes,
        (_, "google.protobuf.Duration") => Kind::Duration,
        _ => return None,
    }))
}

fn value_of(node: &Node) -> Option<Value<'_>> {
    let (form, inner) = node.fields.first()?;
    Some(match form.as_str() {
        "null_value" => Value::Null,
        "bool_value" => Value::Bool(inner.text().parse().ok()?),
        "int64_value" => Value::Int(inner.text().parse().ok()?),
        "uint64_value" => Value::Uint(inner.text().parse().ok()?),
        "double_value" => Value::Double(inner.text().parse().ok()?),
        "string_value" => Value::String(inner.text()),
        "bytes_value" => Value::Bytes(&inner.bytes),
        "list_value" => {
            Value::List(inner.all("values").map(value_of).collect::<Option<Vec<_>>>()?.leak())
        }
        "map_value" => {
            let entries = inner
                .all("entries")
                .map(|entry| Some([value_of(entry.get("key")?)?, value_of(entry.get("value")?)?]));
            Value::Map(entries.collect::<Option<Vec<_>>>()?.leak())
        }
        _ => {
            let duration = inner.get("[type.googleapis.com/google.protobuf.Duration]")?;
            let part = |name| duration.get(name).map_or("0", Node::text).parse::<i64>().ok();
            Value::Duration(part("seconds")? * 1_000_000_000 + part("nanos")?)
        }
    })
}
