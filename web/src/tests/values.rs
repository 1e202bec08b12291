//! Readers and writers of single values, by example and with seeded random input.

use super::fake::{ODD_NAMES, form, multipart, now, unescape};
use crate::export::csv;
use crate::input::{Input, decode};
use crate::link::link;
use crate::{format, text};
use fastrand::Rng;

/// The same texts in every run, made of pieces that mean something to a parser.
pub(super) fn random_texts(count: usize) -> impl Iterator<Item = String> {
    const PIECES: &str = "a|0|12|03:12|2026-05-04|18446744073709551615|T|Z|pm|min|ago|yesterday| |\
        \t|\r\n|\0|%|%2|%ff|+|-|=|&|&lt;|#|?|/|.|,|:|@|'|\"|`|\\|{|}|<|<i>|é|א|🔒|\u{202e}|\u{feff}";
    let pieces: Vec<_> = PIECES.split('|').collect();
    let factor = leasehold_harness::by_tier(1, 30);
    let mut rng = Rng::with_seed(1);
    (0..count * factor)
        .map(move |_| (0..rng.u8(1..7)).map(|_| pieces[rng.usize(..pieces.len())]).collect())
}

fn typed(key: &str, value: &str) -> Input {
    now(Input::read(&form("", &[(key, value)]))).expect("a form")
}

#[test]
fn any_name_survives_a_link_and_both_kinds_of_form() {
    for name in random_texts(3_000).chain(ODD_NAMES.map(String::from)) {
        let query = link("lock").with("resource", &name).query();
        assert!(query.chars().all(|c| c.is_ascii_alphanumeric() || "=%-_.".contains(c)), "{query}");
        assert_eq!(decode(query.as_bytes()), Ok(vec![("resource".into(), name.clone())]));
        assert_eq!(typed("resource", &name).value("resource"), name);
        let request = multipart("", &[("resource", &name)], name.as_bytes());
        let input = now(Input::read(&request)).expect("a form");
        assert_eq!(input.value("resource"), name);
        assert_eq!(input.file("file").expect("a file").bytes, name);
    }
}

#[test]
fn a_damaged_form_is_read_or_refused() {
    let fields = [("reason", "é + 100%"), ("token", "7")];
    let mut rng = Rng::with_seed(2);
    for whole in [form("", &fields), multipart("", &fields, b"\0asm")] {
        for text in random_texts(2_000) {
            let (mut request, mut body) = (whole.clone(), whole.body.to_vec());
            let at = rng.usize(..body.len());
            body.splice(at..=at, text.bytes().chain([rng.u8(..)]));
            request.body = body.into();
            let failure = now(Input::read(&request)).err();
            assert!(failure.is_none_or(|failure| failure.status == 400), "{request:?}");
        }
    }
}

#[test]
fn an_upload_that_is_cut_off_is_refused() {
    let mut request = multipart("", &[("name", "quota")], b"\0asm");
    for length in (0..request.body.len() - "\r\n".len()).rev() {
        request.body.truncate(length);
        assert!(now(Input::read(&request)).is_err(), "{request:?}");
    }
}

#[test]
fn forms_are_bounded_and_never_repaired() {
    let long = "x".repeat(300_000);
    for fields in [&[("a", "b"); 257][..], &[("a", &long)]] {
        for request in [form("", fields), multipart("", fields, b"")] {
            assert_eq!(now(Input::read(&request)).expect_err("too large").status, 413);
        }
    }
    assert!(now(Input::read(&multipart("", &[], long.as_bytes()))).is_ok());
    assert_eq!(
        decode(b"resource=caf%e9").expect_err("Latin-1").detail,
        "The submitted text `caf�` is not UTF-8."
    );
    assert_eq!(decode(b"a=b+c%2B="), Ok(vec![("a".into(), "b c+=".into())]));
}

#[test]
fn pasted_numbers_are_read_or_named() {
    for text in ["1234", "1,234", "\u{feff} 1234\r\n"] {
        assert_eq!(typed("token", text).number("token"), Ok(Some(1_234)));
    }
    for text in ["1,5", "1.5", "-1", "18446744073709551616"] {
        let failure = typed("token", text).number("token").expect_err(text);
        assert!(failure.detail.contains(text), "{failure:?}");
    }
}

#[test]
fn hidden_characters_are_shown_and_scripts_are_kept() {
    assert_eq!(text::plain("a\u{202e}b\u{200d}\u{a0}\n"), "a[U+202E]b[U+200D][U+00A0][U+000A]");
    assert_eq!(text::plain(" a b  c "), "[␣]a b [␣]c[␣]");
    for kept in ["שלום", "👩\u{200d}💻", "❤\u{fe0f}", "می\u{200c}روم"] {
        assert_eq!(text::plain(kept), kept);
    }
    assert_eq!(text::prose("Is `<` set?"), "Is <code><bdi>&#60;</bdi></code> set?");
}

#[test]
fn no_text_becomes_markup() {
    let without_tags = |html: String| {
        let html = html.replace("<span class=\"escape\">", "[").replace("</span>", "]");
        ["<bdi>", "</bdi>", "<code>", "</code>"]
            .iter()
            .fold(html, |html, tag| html.replace(tag, ""))
    };
    for typed in random_texts(5_000) {
        let shown = [text::html(&typed), text::prose(&typed)].map(without_tags);
        assert!(!shown.concat().contains(['<', '>', '"', '\'', '\0', '\u{202e}']), "{shown:?}");
        assert_eq!(unescape(&shown[0]), text::plain(&typed));
    }
}

#[test]
fn a_cell_keeps_its_text_and_is_no_formula() {
    for typed in random_texts(5_000) {
        let file = csv::write(["a"], [[typed.clone()]]);
        let cell =
            file.strip_prefix("\u{feff}a\r\n\"").and_then(|rest| rest.strip_suffix("\"\r\n"));
        let cell = cell.expect("one quoted cell");
        assert!(!cell.replace("\"\"", "").contains('"'), "{cell}");
        assert!(!cell.trim_start().starts_with(['=', '+', '-', '@']), "{cell}");
        assert_eq!(cell.strip_prefix('\'').unwrap_or(cell).replace("\"\"", "\""), typed);
    }
}

#[test]
fn figures_change_their_unit_at_its_edge() {
    assert_eq!([999, 1_000, 1_002_003].map(format::number), ["999", "1,000", "1,002,003"]);
    assert_eq!(
        [0, 999, 59_499, 59_500, 3_599_499, 90_000_000].map(format::duration),
        ["0 s", "999 ms", "59 s", "1 min", "59 min 59 s", "1 d 1 h"]
    );
    assert_eq!(
        [0, 1_023, 1_536, 1 << 50].map(format::bytes),
        ["0 B", "1023 B", "1.5 KiB", "1024 TiB"]
    );
    assert_eq!(
        [119_000_000, 132_120_576, 900_000_000, 9_000_000_000, 259_200_000_000].map(format::micros),
        ["119 s", "≥ 130 s", "15.0 min", "2.50 h", "3.00 d"]
    );
    assert_eq!([0.0, 1e-9, 0.99999, 1.0].map(format::percent), ["0%", "<0.1%", ">99.9%", "100%"]);
    assert_eq!([1, 2].map(|n| format::count(n, "policy")), ["1 policy", "2 policies"]);
}

#[test]
fn a_detail_becomes_a_sentence() {
    for (detail, shown) in [
        ("no binding `a`", "No binding `a`."),
        ("sort is odd", "sort is odd."),
        ("ttl_ms?", "ttl_ms?"),
        ("é.", "é."),
        ("", ""),
    ] {
        assert_eq!(crate::failure::Failure::invalid("sort", detail).sentence(), shown);
    }
}
