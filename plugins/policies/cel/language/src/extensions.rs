//! Helpful errors for names that other CEL implementations, such as that of Kubernetes, support and
//! this one does not.

use crate::mistake::Mistake;

/// Groups of unsupported functions, libraries and variables, each with advice on what to write
/// instead. The names of a group are separated by spaces.
const LACKING: &[(&str, &str)] = &[
    ("math min max", "compare, as in a < b ? a : b"),
    ("sets", "use a macro, as in a.all(x, x in b) or a.exists(x, x in b)"),
    ("format quote strings", "join texts with + and string()"),
    ("charAt", "write substring(i, i + 1)"),
    ("regex find findAll", "use matches(), or split() and substring()"),
    ("quantity isQuantity", "convert a plain number with int() or double()"),
    (
        "ip cidr isIP isCIDR url isURL semver isSemver",
        "test the text with matches() or startsWith()",
    ),
    ("base64 json", "pass the plain value as metadata"),
    ("lists sort sortBy isSorted sum distinct flatten slice reverse", "use filter, map or all"),
    ("existsOne", "write exists_one"),
    ("transformList transformMap transformMapEntry", "write list.map(name, expression)"),
    ("variables", "name a value with cel.bind(name, value, expression)"),
    ("object request params", "read a variable such as resource, principal or metadata"),
];

/// The error for `name` at the byte offset `at`, or `None` if `name` is not in [`LACKING`].
#[inline(never)]
pub(crate) fn refuse(at: usize, name: &str) -> Option<Box<Mistake>> {
    let is_among = |names: &str| names.split(' ').any(|lacking| lacking == name);
    let (_, advice) = LACKING.iter().find(|(names, _)| is_among(names))?;
    Some(Mistake::new(at, &["`", name, "` is not supported: ", advice]))
}
