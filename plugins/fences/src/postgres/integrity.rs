//! Finds foreign objects in the kit's schema, and missing parts of the kit.
//!
//! A foreign object can run with a caller's rights or bypass the functions. A missing part loses
//! tokens or fails every call. So commands check the catalog before they read a table or call the
//! kit.

use super::connect::rows;
use super::scripts::DEFECTS;
use crate::error::Error;
use crate::report::{Finding, Severity};
use tokio_postgres::Client;

/// A foreign or missing object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Defect {
    what: String,
    /// The repair statement, if known.
    undo: Option<String>,
    /// Whether installing repairs it.
    mended: bool,
    /// Missing, as opposed to foreign.
    gone: bool,
}

impl Defect {
    fn describe(&self) -> String {
        let how = if self.gone {
            "is gone from the database"
        } else {
            "is not of the kit's making (`leasehold fence install` did not create it, or it was \
             changed afterwards)"
        };
        format!("{} {how}", self.what)
    }

    fn advice(&self) -> String {
        let advice = "inspect and repair that object; if a newer Leasehold release created it, \
                      use `leasehold fence` of that release";
        let lost = "restore that object from a backup, with its rows; or run `leasehold fence \
                    remove --forget-tokens` and install again: stale holders can then write again";
        match &self.undo {
            _ if self.mended => "run `leasehold fence install`, which recreates it".to_owned(),
            Some(undo) => undo.clone(),
            None if self.gone => lost.to_owned(),
            None => advice.to_owned(),
        }
    }

    /// Advice in SQL runs unchanged.
    pub(super) fn finding(&self) -> Finding {
        let code = if self.gone { "fence_incomplete" } else { "fence_strange" };
        Finding::new(Severity::Hole, code, self.describe(), self.advice())
    }

    fn refusal(&self) -> Error {
        let (text, advice) = (self.describe(), self.advice());
        Error::Refused(format!(
            "{text}, so this command does not read or call anything in the schema leasehold; \
             {advice}"
        ))
    }
}

pub(super) async fn all(client: &Client) -> Result<Vec<Defect>, Error> {
    let found = rows(client, DEFECTS).await?.into_iter().filter_map(|row| {
        let [what, undo, mended, gone] = row.try_into().ok()?;
        let yes = |text: Option<String>| text.as_deref() == Some("t");
        Some(Defect { what: what?, undo, mended: yes(mended), gone: yes(gone) })
    });
    Ok(found.collect())
}

/// The error for the first defect, if any.
pub(super) async fn refusal(client: &Client) -> Result<Option<Error>, Error> {
    Ok(all(client).await?.first().map(Defect::refusal))
}
