//! Fetches a list from the API page by page, and prints it.
//!
//! Each page has a `next_cursor`, with which the next one is requested. On a terminal or with
//! `--limit`, a command prints one page and says how to get more. Otherwise it prints the whole
//! list, so that a script does not silently miss rows. Only one page is in memory at a time.

use crate::failure::Failure;
use crate::output::{self, Output};
use crate::service::{Reply, Service};
use crate::table::Table;
use leasehold_wire::api::Page;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::io::IsTerminal as _;

/// The rows per page without `--limit`, on a terminal or with `--all`.
const PAGE_DEFAULT: u16 = 100;
/// The largest `--limit`, and the page size when a script reads the whole list.
const PAGE_MAX: u16 = 1_000;

/// The flags of every list.
#[derive(Debug, clap::Args)]
pub(crate) struct Paging {
    /// Rows per page, 1 to 1000 [default: 100 on a terminal, otherwise all rows]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(PAGE_MAX)))]
    limit: Option<u16>,
    /// Continue from the `next_cursor` of an earlier page
    #[arg(long, value_name = "CURSOR")]
    cursor: Option<String>,
    /// Print all pages; with --output json, one document per page
    #[arg(long)]
    all: bool,
}

/// Prints the list at `path`, filtered by `query`. `table` renders the items of a page, and `empty`
/// is the message for a list without items.
pub(crate) async fn show<T: DeserializeOwned>(
    service: &Service,
    given: &Paging,
    path: &str,
    query: &[(&str, Option<&str>)],
    empty: &str,
    table: fn(&[T]) -> Table,
) -> Result<(), Failure> {
    let Paging { limit, all, .. } = *given;
    let terminal = std::io::stdout().is_terminal();
    // `whole` means that a script reads the list and has given neither `--limit` nor `--all`. Like
    // `--all` it prints every row, but in larger pages, and as one JSON document instead of one for
    // each page.
    let whole = limit.is_none() && !all && !terminal;
    let limit = limit.unwrap_or(if whole { PAGE_MAX } else { PAGE_DEFAULT }).to_string();
    let cursor = given.cursor.clone();
    let empty = if cursor.is_some() { "There are no more rows." } else { empty };
    let mut list = List { service, path, query, limit, cursor };
    if whole && service.output == Output::Json {
        return one_document(list).await;
    }
    let mut widths = Vec::new();
    loop {
        let Reply { value: page, raw, .. } = list.next::<T>().await?;
        match service.output {
            Output::Json => output::line(&raw)?,
            Output::Human if !page.items.is_empty() => {
                output::line(&table(&page.items).page(&mut widths))?
            }
            Output::Human if widths.is_empty() => output::line(&empty)?,
            Output::Human => {}
        }
        let Some(next) = &list.cursor else { return Ok(()) };
        if !(all || whole) {
            // A program that reads JSON needs no hint, because it sees `next_cursor`.
            if terminal || service.output == Output::Human {
                let total =
                    page.total.map(|total| format!(" ({total} in total)")).unwrap_or_default();
                let next = next.replace('\'', r"'\''");
                crate::complain(&format!(
                    "there are more rows{total}: use --cursor '{next}', or --all"
                ));
            }
            return Ok(());
        }
    }
}

/// Streams all pages as one JSON document, which looks like a single page without a `next_cursor`.
/// After a failure the document stays unclosed, so no parser takes it for the whole list.
async fn one_document(mut list: List<'_>) -> Result<(), Failure> {
    let (mut text, mut comma) = (String::from(r#"{"items":["#), "");
    loop {
        let page = list.next::<Box<RawValue>>().await?.value;
        for item in &page.items {
            text.extend([comma, item.get()]);
            comma = ",";
        }
        output::part(&text)?;
        text.clear();
        if list.cursor.is_none() {
            let total = page.total.map(|total| format!(r#","total":{total}"#)).unwrap_or_default();
            return output::line(&format_args!("]{total}}}"));
        }
    }
}

/// A query and the position in its result.
struct List<'a> {
    service: &'a Service,
    path: &'a str,
    query: &'a [(&'a str, Option<&'a str>)],
    limit: String,
    cursor: Option<String>,
}

impl List<'_> {
    async fn next<T: DeserializeOwned>(&mut self) -> Result<Reply<Page<'static, T>>, Failure> {
        let page = [("limit", Some(self.limit.as_str())), ("cursor", self.cursor.as_deref())];
        let query: Vec<_> = self.query.iter().copied().chain(page).collect();
        let reply = self.service.get::<Page<'static, T>>(self.path, &query).await?;
        self.cursor = reply.value.next_cursor.as_deref().map(str::to_owned);
        Ok(reply)
    }
}
