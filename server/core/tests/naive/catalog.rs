//! The catalog as the list of its writes. Random histories stay far below its bounds.

use super::*;
use leasehold_core::Catalog;
use leasehold_core::command::{Action, Administer, CatalogAudit};

impl Naive {
    pub(super) fn write_catalog(&mut self, write: &WriteCatalog) -> Result<Outcome, Refusal> {
        let version = self.catalog.len() as u64;
        if write.expected != version {
            return Err(Refusal::VersionDiffers { current: Some(Revision(version)) });
        }
        self.catalog.push(write.clone());
        for prefix in write.rebinds.clone().unwrap_or_else(|| vec!["".into()]) {
            self.rebind(&prefix);
        }
        if let Some(audit) = write.audit.clone() {
            let CatalogAudit { by, source, reason, action, target, settings } = audit;
            self.emit(EventKind::CatalogChanged { action: action.clone(), target: target.clone() });
            let action = Action::ChangeCatalog { action, target };
            self.administer(&Administer { by, source, reason, action, settings });
        }
        DONE
    }

    pub(crate) fn has_catalog(&self, catalog: &Catalog) -> bool {
        let last: BTreeMap<_, _> = self.catalog.iter().flat_map(|write| &write.writes).collect();
        let entries = last.into_iter().filter_map(|(key, new)| Some((key, new.as_ref()?.bytes())));
        catalog.version() == self.catalog.len() as u64 && catalog.iter().eq(entries)
    }
}
