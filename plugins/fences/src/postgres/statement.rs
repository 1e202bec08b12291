//! The SQL statements of `fence test`, with the parameters `:resource`, `:token` and `:value`.
//!
//! The parameters are inserted into the text as literals, instead of being bound. `SET LOCAL` takes
//! no bound parameters, and a bound parameter would have to match the type of the user's column.

use crate::error::Error;
use crate::races::store::Holder;

/// The first keywords of statements that change or return rows. If such a statement affects no row,
/// the test takes that as the fence's refusal.
const OF_ROWS: [&str; 8] =
    ["select", "insert", "update", "delete", "merge", "with", "values", "table"];

/// A statement, split into literal text and parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Statement {
    pieces: Vec<Piece>,
    of_rows: bool,
    /// An unknown `:name`, perhaps a misspelt parameter.
    unknown: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    Resource,
    Token,
    Value,
}

impl Statement {
    pub(crate) fn new(sql: &str) -> Self {
        let first = sql.trim_start().split(|c: char| !c.is_ascii_alphabetic()).next();
        let first = first.unwrap_or_default().to_ascii_lowercase();
        let (pieces, unknown) = pieces(sql);
        Self { pieces, of_rows: OF_ROWS.contains(&first.as_str()), unknown }
    }

    /// If `error` is a syntax error and the statement has an unknown `:name`, names that as the
    /// likely cause.
    pub(crate) fn explain(&self, error: Error) -> Error {
        match (&self.unknown, error) {
            (Some(name), Error::Refused(why)) if why.starts_with("42601") => Error::Usage(format!(
                "{why}; is :{name} meant as a parameter? The only parameters are :resource, \
                 :token and :value"
            )),
            (_, error) => error,
        }
    }

    /// Whether the statement is of a kind that changes or returns rows: see [`OF_ROWS`].
    pub(crate) fn of_rows(&self) -> bool {
        self.of_rows
    }

    /// The SQL with its parameters filled in.
    pub(crate) fn fill(&self, holder: Holder<'_>, value: i64) -> String {
        let mut sql = String::new();
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => sql.push_str(text),
                Piece::Resource => {
                    sql.push('\'');
                    sql.push_str(&holder.resource.replace('\'', "''"));
                    sql.push('\'');
                }
                Piece::Token => sql.push_str(&holder.token.to_string()),
                Piece::Value => sql.push_str(&value.to_string()),
            }
        }
        sql
    }
}

/// Splits SQL into text and parameters. Also returns the first `:name` that is not a known
/// parameter. A colon in quotes, in a comment or in the cast `::` does not start a parameter.
fn pieces(sql: &str) -> (Vec<Piece>, Option<String>) {
    let mut pieces = Vec::new();
    let mut unknown = None;
    let mut text = String::new();
    let mut rest = sql;
    while let Some(first) = rest.chars().next() {
        let quoted = quoted(rest);
        if quoted > 0 {
            text.push_str(&rest[..quoted]);
            rest = &rest[quoted..];
        } else if let Some((parameter, after)) = parameter(rest, text.ends_with(':')) {
            pieces.push(Piece::Text(std::mem::take(&mut text)));
            pieces.push(parameter);
            rest = after;
        } else {
            if let Some(name) = named(rest, text.ends_with(':')) {
                unknown.get_or_insert(name.to_owned());
            }
            text.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }
    pieces.push(Piece::Text(text));
    (pieces, unknown)
}

/// The name, if `rest` starts with `:name`. `after_colon` says that this is the second colon of a
/// cast. A colon before a digit, as in the array slice `a[1:2]`, starts no name either.
fn named(rest: &str, after_colon: bool) -> Option<&str> {
    let name = rest.strip_prefix(':').filter(|_| !after_colon)?;
    let end = name.find(|c: char| !(c.is_alphanumeric() || c == '_')).unwrap_or(name.len());
    Some(&name[..end]).filter(|name| name.starts_with(|c: char| c.is_alphabetic() || c == '_'))
}

/// The parameter at the start of `rest`, if there is one, and the text after it.
fn parameter(rest: &str, after_colon: bool) -> Option<(Piece, &str)> {
    let name = named(rest, after_colon)?;
    let piece = match name {
        "resource" => Piece::Resource,
        "token" => Piece::Token,
        "value" => Piece::Value,
        _ => return None,
    };
    Some((piece, &rest[1 + name.len()..]))
}

/// The length of the string, quoted name or comment at the start of `rest`, or 0. If it is not
/// closed, it extends to the end, and the server will report the error.
fn quoted(rest: &str) -> usize {
    let to_end = |opening: &str, closing: &str| {
        let body = &rest[opening.len()..];
        body.find(closing).map_or(rest.len(), |at| opening.len() + at + closing.len())
    };
    match rest.chars().next() {
        Some('\'') => to_end("'", "'"),
        Some('"') => to_end("\"", "\""),
        Some('-') if rest.starts_with("--") => to_end("--", "\n"),
        Some('/') if rest.starts_with("/*") => to_end("/*", "*/"),
        Some('$') => dollar_tag(rest).map_or(0, |tag| to_end(tag, tag)),
        _ => 0,
    }
}

/// The opening tag of a dollar-quoted string, `$$` or `$name$`, if `rest` starts with one. `$1` is
/// not a tag.
fn dollar_tag(rest: &str) -> Option<&str> {
    let end = rest[1..].find('$')? + 2;
    let name = &rest[1..end - 1];
    let plain = name.chars().all(|c| c.is_alphanumeric() || c == '_');
    (plain && !name.starts_with(|c: char| c.is_ascii_digit())).then(|| &rest[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(sql: &str) -> String {
        Statement::new(sql).fill(Holder { resource: "o'neil/1", token: 34 }, -5)
    }

    #[test]
    fn parameters_are_filled_in_outside_of_quotes() {
        assert_eq!(
            filled("UPDATE t SET v = :value::int, k=':token' WHERE r = :resource AND l<=:token"),
            "UPDATE t SET v = -5::int, k=':token' WHERE r = 'o''neil/1' AND l<=34"
        );
        assert_eq!(
            filled("SELECT x::token, \":value\", $$:value$$, :values"),
            "SELECT x::token, \":value\", $$:value$$, :values"
        );
        assert_eq!(
            filled("SELECT $f$ :token $f$ /* :token */ -- :token"),
            "SELECT $f$ :token $f$ /* :token */ -- :token"
        );
        assert_eq!(filled("SELECT $1, :token"), "SELECT $1, 34");
        assert_eq!(
            filled("SELECT 'it''s :token', 'open :token"),
            "SELECT 'it''s :token', 'open :token"
        );
        assert_eq!(filled("größer :token ß"), "größer 34 ß");
    }

    #[test]
    fn a_misspelt_parameter_is_named_where_the_syntax_is_wrong() {
        let describe = |sql, why: &str| {
            Statement::new(sql).explain(Error::Refused(why.to_owned())).to_string()
        };
        let syntax = "42601: syntax error at or near \":\"";
        assert!(describe("SELECT 1 WHERE a = :resourc", syntax).contains(":resourc meant"));
        for sql in ["SELECT a[1:2] FRM t", "SELECT :token FRM t", "SELECT a::text, ':x' FRM t"] {
            assert_eq!(describe(sql, syntax), syntax, "{sql}");
        }
        let other = "42P01: relation \"t\" does not exist";
        assert_eq!(describe("SELECT a[1:b] FROM t", other), other);
    }

    #[test]
    fn statements_of_rows_are_known() {
        for sql in [" update t", "WITH a AS (SELECT 1) UPDATE t", "SELECT 1", "insert into t"] {
            assert!(Statement::new(sql).of_rows(), "{sql}");
        }
        for sql in ["SET LOCAL a = 1", "LOCK TABLE t", "CALL p()", "", "DO $$ $$"] {
            assert!(!Statement::new(sql).of_rows(), "{sql}");
        }
    }
}
