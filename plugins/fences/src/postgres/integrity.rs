//! Finds foreign objects in the schema `leasehold`, and missing parts of the *kit*, the fence's
//! functions and tables in that schema.
//!
//! An object is *foreign* if the kit did not create it. A foreign trigger or index on the kit's
//! tables can run its author's code with the rights of whoever uses the table, and a foreign
//! function can be called instead of the kit's. A missing part means that tokens are lost, or that
//! every call fails. So the commands check the catalog before they read one of the kit's tables or
//! call one of its functions.

use super::connect::rows;
use super::scripts::DEFECTS;
use crate::error::Error;
use crate::report::{Finding, Severity};
use tokio_postgres::Client;

/// A foreign or missing object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Defect {
    /// Names the object.
    what: String,
    /// The SQL statement that repairs the defect, if one is known.
    undo: Option<String>,
    /// Whether installing the kit again repairs the defect.
    mended: bool,
    /// True if the object is missing, and false if it is foreign.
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

    /// The defect as a finding of `fence status`. If the advice is an SQL statement, it has no
    /// other text, so that the user can run it as it is.
    pub(super) fn finding(&self) -> Finding {
        let code = if self.gone { "fence_incomplete" } else { "fence_strange" };
        Finding::new(Severity::Hole, code, self.describe(), self.advice())
    }

    /// The error with which a command refuses to touch the kit because of this defect.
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
