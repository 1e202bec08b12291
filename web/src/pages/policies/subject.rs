//! The version that a form binds or tries, with the settings that it describes.

use super::{all_policies, binding_path, builtin_policies, fields, policy_path};
use crate::pages::prelude::*;

pub(super) struct Subject {
    /// The binding that fills the form at first.
    pub(super) binding: Option<api::Binding>,
    pub(super) policy: api::Policy,
    pub(super) version: u64,
    pub(super) summary: String,
    /// Each setting, and the text in its field.
    pub(super) fields: Vec<(api::SettingHelp, String)>,
}

impl Subject {
    /// Reads `binding`, `policy` and `version`. The version is the bound one, or else the newest.
    pub(super) async fn read(cx: &Context<'_>) -> Block<Self> {
        Self::read_or(cx, None).await
    }

    /// As [`Self::read`], with the policy for a form that names neither one nor a binding.
    pub(super) async fn read_or(cx: &Context<'_>, default: Option<&str>) -> Block<Self> {
        let binding: Option<api::Binding> = match cx.value("binding") {
            "" => None,
            name => Some(cx.get(binding_path(name)).send().await?),
        };
        let bound = binding.as_ref().map(|binding| &binding.current);
        let implied = bound.map(|bound| &*bound.policy).or(default);
        let name = cx.required("policy").or_else(|missing| implied.ok_or(missing))?;
        let bound = bound.filter(|bound| bound.policy == name);
        let (policy, chosen) =
            find_version(cx, name, cx.number("version")?.or(bound.map(|b| b.version))).await?;
        let api::PolicyAbout { summary, mut settings, .. } = chosen.about;
        // Without a field, saving the form would drop such a setting unseen.
        for (key, value) in bound.into_iter().flat_map(|bound| &bound.settings) {
            if settings.iter().all(|described| described.key != *key) {
                let (key, kind) = (key.clone(), fields::kind(value).into());
                let help = "This version does not describe it.".into();
                settings.push(api::SettingHelp { key, kind, required: false, default: None, help });
            }
        }
        let fields = settings.into_iter().map(|setting| {
            let stored = bound.and_then(|bound| bound.settings.get(&setting.key)).map(fields::show);
            let text = cx.value_or(&format!("set.{}", setting.key), stored.unwrap_or_default());
            (setting, text)
        });
        Ok(Self { fields: fields.collect(), binding, policy, version: chosen.version, summary })
    }

    /// The settings that were posted. An empty field leaves the policy its default.
    pub(super) fn settings(&self, cx: &Context<'_>) -> Block<api::Settings> {
        let mut settings = api::Settings::new();
        for (api::SettingHelp { key, kind, .. }, _) in &self.fields {
            if let Some(value) = fields::read(cx, &format!("set.{key}"), kind)? {
                settings.insert(key.clone(), value);
            }
        }
        Ok(settings)
    }

    /// The binding as it is now, or the defaults of a new one.
    pub(super) fn rule(&self) -> api::SetBinding {
        self.binding.as_ref().map(|binding| binding.current.clone().into()).unwrap_or_default()
    }

    pub(super) fn is_enforced(&self) -> bool {
        self.rule().mode == Some(api::BindingMode::Enforce)
    }

    pub(super) fn takes_rules(&self) -> bool {
        self.policy.name == super::rules::POLICY
    }

    pub(super) fn path(&self, action: &str) -> String {
        format!("{}/versions/{}/{action}", policy_path(&self.policy.name), self.version)
    }
}

/// Reads the list: a single policy would wait for the report of every node.
pub(super) async fn find_version(
    cx: &Context<'_>,
    name: &str,
    number: Option<u64>,
) -> Block<(api::Policy, api::PolicyVersion)> {
    let (ready, stored) = join!(builtin_policies(cx), all_policies(cx));
    let policy = stored?.into_iter().chain(ready?).find(|policy| policy.name == name);
    let policy =
        policy.ok_or_else(|| Failure::not_found(format!("There is no policy `{name:.64}`.")))?;
    match policy.versions.iter().rfind(|kept| number.is_none_or(|n| n == kept.version)).cloned() {
        Some(version) => Ok((policy, version)),
        None => Err(Failure::not_found(format!(
            "The policy `{name}` has no version {}.",
            number.unwrap_or(1)
        ))),
    }
}
