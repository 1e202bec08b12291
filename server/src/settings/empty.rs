//! Warns of, or refuses, settings that are given with an empty value.
//!
//! `--peers "$PEERS"` with an unset variable looks exactly like a template that leaves the setting
//! empty on purpose. So an empty setting normally causes only a warning. It is an error if all of
//! these hold:
//!
//! - The node has no data yet.
//! - The empty value would make it run alone, or without TLS or a cluster key.
//! - Something suggests a mistake: the empty value overrides a real one, or a node with an id other
//!   than 1 would run alone.

use super::keys;
use super::resolve::Reader;
use leasehold_node::NodeConfig;
use leasehold_process::settings::Origin;

impl Reader<'_> {
    /// Records a mistake for each empty setting that cannot be intended, and returns warnings about
    /// the others.
    pub(super) fn empty_settings(&mut self, node: &NodeConfig) -> Vec<String> {
        let raw = self.raw;
        // If no setting is at its default, the file presumably came from `--print-config`. That
        // output lists every setting, so its empty values were not set by anybody, and deserve no
        // warning.
        let is_printed = keys::all().all(|key| *raw.origin(key.name) != Origin::Default);
        // Only a node without data is refused. A node with data has already run with these
        // settings, and must start again after an upgrade.
        let is_new = node.dir.join("format").try_exists().is_ok_and(|exists| !exists);
        let is_alone = node.peers.is_none();
        // An id other than 1 suggests a member of a cluster, because a single node would keep the
        // default.
        let is_one_of_several = node.id != 1 && !node.has_auto_id();
        let how = if is_new { "runs alone, as a cluster of its own" } else { "reaches no peers" };
        let alone = format!("node {} {how}", node.id);

        let mut warnings = Vec::new();
        for name in keys::all().map(|key| key.name) {
            let origin = raw.origin(name);
            let is_unset =
                *origin == Origin::Default || (is_printed && matches!(origin, Origin::File(_)));
            if is_unset || !self.list(name).is_empty() {
                continue;
            }
            let mut what = "the value is empty".to_owned();
            let overridden = raw.overridden.get(name);
            if let Some(other) = overridden {
                what += &format!(" and overrides the one in {other}");
            }
            let (effect, is_contradicted) = match name {
                "peers" | "join" | "peer_listen" if is_alone => {
                    (alone.as_str(), is_one_of_several || overridden.is_some())
                }
                "tls_cert" => ("the API has no TLS", overridden.is_some()),
                "cluster_key_file" => ("peers need no key", overridden.is_some()),
                "secrets_dir" => ("no directory of secrets is used", overridden.is_some()),
                _ => ("the setting is not in effect", false),
            };
            if is_new && is_contradicted {
                let cure = "Give it a value, or leave the setting out everywhere if that is meant";
                self.wrong(name, &format!("{what}, which would mean that {effect}. {cure}"));
            } else {
                warnings.push(format!("{}: {what}, so {effect}", origin.naming(name)));
            }
        }
        if is_alone && is_new && is_one_of_several {
            warnings.push(format!("none of peers, join and peer_listen is set, so {alone}"));
        }
        if raw.has_empty_config {
            warnings.push("LEASEHOLD_CONFIG is empty, so no file of settings is read".to_owned());
        }
        warnings
    }
}
