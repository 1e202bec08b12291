//! The compile error of a CEL expression, a [`Mistake`], and helpers that word its message.

/// Quoted source is cut after this many characters. The host cuts a policy's messages at 512 bytes,
/// and a long quotation would push out the explanation after it.
const QUOTED_MAX: usize = 80;

/// What is wrong with an expression, and where.
#[derive(Debug)]
#[non_exhaustive]
pub struct Mistake {
    /// The position in the source, as an offset in bytes.
    pub at: usize,
    pub message: String,
}

/// The result of compiling. The error is boxed to keep the stack frames of the recursive functions
/// small.
pub(crate) type Result<T> = std::result::Result<T, Box<Mistake>>;

impl Mistake {
    /// Takes the message in parts, which needs less stack and less code than `format!`.
    #[inline(never)]
    pub(crate) fn new(at: usize, parts: &[&str]) -> Box<Self> {
        Box::new(Self { at, message: parts.concat() })
    }

    /// The mistake's line and column in `source`. Both count from 1, and the column counts
    /// characters.
    pub fn position(&self, source: &str) -> (usize, usize) {
        source[..self.at].chars().fold((1, 1), |(line, column), character| match character {
            '\n' => (line + 1, 1),
            _ => (line, column + 1),
        })
    }
}

/// Puts a part of the source into backticks.
pub(crate) fn quoted(text: &str) -> String {
    match text.char_indices().nth(QUOTED_MAX) {
        Some((end, _)) => ["`", &text[..end], "...`"].concat(),
        None => ["`", text, "`"].concat(),
    }
}

/// The error for an unknown name, where `what` is a word such as "variable". It suggests the
/// `known` name with the longest common prefix and suffix, if that name is similar enough.
pub(crate) fn unknown(
    at: usize,
    what: &str,
    name: &str,
    known: &mut dyn Iterator<Item = &str>,
) -> Box<Mistake> {
    let likeness = |other: &&str| {
        let same = |(a, b): &(u8, u8)| a.eq_ignore_ascii_case(b);
        let start = name.bytes().zip(other.bytes()).take_while(same).count();
        start + name.bytes().rev().zip(other.bytes().rev()).take_while(same).count()
    };
    let closest =
        known.max_by_key(likeness).filter(|best| 2 * likeness(best) >= name.len().max(best.len()));
    let hint = closest.map(|best| [" (did you mean `", best, "`?)"].concat()).unwrap_or_default();
    Mistake::new(at, &["unknown ", what, " ", &quoted(name), &hint])
}
