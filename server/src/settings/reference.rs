//! Generates `docs/settings.md` from the table of settings, and checks that it is current.

use super::Settings;
use super::keys::{GROUPS, Key};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/settings.md");

const INTRODUCTION: &str = "\
# Settings

<!-- Generated from the code: LEASEHOLD_REWRITE_GOLDEN=1 cargo test --lib settings_reference -->

This page lists every setting of `leasehold serve`. You can give each in three ways. A flag overrides
the environment, and the environment overrides the file.

| source | example |
| --- | --- |
| flag | `--drain-ms 5000` |
| environment variable | `LEASEHOLD_DRAIN_MS=5000` |
| TOML file, given with `--config FILE` or `LEASEHOLD_CONFIG` | `drain_ms = 5000` |

`--check-config` validates the settings, and `--print-config` shows each value and its source.
A duration (`MS`) is a number of milliseconds, or has a unit, like `30s`. Settings marked
(bootstrap only) are stored in the cluster when it is created, and are ignored on later starts.

To listen beyond loopback, a node needs [secrets or `--insecure`](security.md).

An empty value overrides the other sources too. It often comes from an unset variable, so the node
warns of it. These empty values are errors:

- `peers`, `join` or `peer_listen`, if a node without data would then run alone, although its id is
  not 1 or another source has a value. That node would create a second cluster.
- `secrets_dir`, `tls_cert` or `cluster_key_file`, if the node has no data and another source has a value.
- A setting that needs a value, such as `auth`, `data_dir` or `listen`.
";

const TABLE_HEAD: &str = "| flag | default | description |\n| --- | --- | --- |\n";

fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for group in GROUPS {
        page.push_str(&format!("\n## {}\n\n{TABLE_HEAD}", group.heading));
        page.extend(group.keys.iter().map(row));
    }
    page
}

fn row(key: &Key) -> String {
    let usage = format!("--{} {}", key.name.replace('_', "-"), key.value);
    let usage = usage.trim_end().replace('|', "\\|");
    // A default that depends on other settings is described at the end of the help.
    let (help, described) = key.help.split_once(" [default: ").unwrap_or((key.help, ""));
    let value = key.default_text(&mut Settings::defaults());
    let default = if value.is_empty() {
        described.trim_end_matches(']').to_owned()
    } else {
        format!("`{value}`")
    };
    format!("| `{usage}` | {default} | {help}. |\n")
}

#[test]
fn the_settings_reference_matches_the_code() {
    let generated = page();
    if std::env::var_os("LEASEHOLD_REWRITE_GOLDEN").is_some_and(|it| it == "1") {
        std::fs::write(PAGE, &generated).expect("the page is writable");
    }
    let committed = std::fs::read_to_string(PAGE).expect("the page exists");
    assert_eq!(committed, generated, "run this test with LEASEHOLD_REWRITE_GOLDEN=1");
}
