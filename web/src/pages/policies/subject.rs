//! The version that a form binds or tries, with the settings that it describes.

use super::changes::{is_changed_meanwhile, revision};
use super::{all_policies, binding_path, builtin_policies, fields, merge, policy_path};
use crate::pages::prelude::*;

pub(super) struct Subject {
    /// The binding that fills the form at first.
    pub(super) binding: Option<api::Binding>,
    /// The binding as it is now or as it was edited, or the defaults of a new one.
    pub(super) rule: api::SetBinding,
    /// Whether `rule` has gained somebody else's change. The form then shows it, not what was sent.
    pub(super) is_merged: bool,
    pub(super) policy: api::Policy,
    pub(super) version: u64,
    pub(super) summary: String,
    pub(super) is_large: bool,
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
        let mut rule: api::SetBinding = bound.cloned().map(Into::into).unwrap_or_default();
        if rule.policy != name {
            (rule.policy, rule.version, rule.settings) = (name.into(), None, api::Settings::new());
        }
        rule.version = cx.number("switch")?.or(cx.number("version")?).or(rule.version);
        let mut subject = Self::of(cx, binding, rule).await?;
        for (setting, text) in &mut subject.fields {
            *text = cx.value_or(&format!("set.{}", setting.key), &text);
        }
        Ok(subject)
    }

    async fn of(
        cx: &Context<'_>,
        binding: Option<api::Binding>,
        mut rule: api::SetBinding,
    ) -> Block<Self> {
        let (policy, chosen) = find_version(cx, &rule.policy, rule.version).await?;
        let (version, is_large) = (chosen.version, chosen.tier == api::Tier::Large);
        rule.version = Some(version);
        let api::PolicyAbout { summary, mut settings, .. } = chosen.about;
        // Without a field, saving the form would drop such a setting unseen.
        for (key, value) in &rule.settings {
            if settings.iter().all(|described| described.key != *key) {
                let (key, kind) = (key.clone(), fields::kind(value).into());
                let help = "This version does not describe it.".into();
                settings.push(api::SettingHelp { key, kind, required: false, default: None, help });
            }
        }
        let fields = settings.into_iter().map(|setting| {
            let text = rule.settings.get(&setting.key).map(fields::show).unwrap_or_default();
            (setting, text)
        });
        let fields = fields.collect();
        Ok(Self { binding, rule, is_merged: false, policy, version, summary, is_large, fields })
    }

    /// As [`Context::run_if_posted`], but a version's tab only sends the form to keep what was typed.
    pub(super) async fn run_if_posted<T>(
        &self,
        cx: &Context<'_>,
        action: impl Future<Output = Block<T>>,
    ) -> Option<T> {
        if cx.has_any(&["switch"]) { None } else { cx.run_if_posted(action).await }
    }

    /// The binding with these settings, and with the fields that say which requests it evaluates.
    /// Both a trial and a save send this, so that they cannot disagree.
    pub(super) fn typed(
        &self,
        cx: &Context<'_>,
        settings: api::Settings,
    ) -> Block<api::SetBinding> {
        let mut rule = self.rule.clone();
        // Spaces around a pasted pattern are dropped, but those of the bound one are part of it.
        if cx.raw("pattern") != rule.pattern {
            cx.value("pattern").clone_into(&mut rule.pattern);
        }
        // A form without the field must not erase exceptions that it has never shown.
        if cx.find("except").is_some() {
            rule.except = Some(match fields::read(cx, "except", "texts")? {
                Some(api::SettingValue::Texts(patterns)) => patterns,
                _ => Vec::new(),
            });
        }
        fields::update(cx, "on_renew", &mut rule.on_renew)?;
        rule.mode = Some(rule.mode.unwrap_or_default());
        rule.settings = settings;
        Ok(rule)
    }

    /// Takes an edit that is not saved, and adds what others have changed since the form was opened.
    pub(super) async fn edited(self, cx: &Context<'_>, mine: api::SetBinding) -> Block<Self> {
        let Some(binding) = self.binding.as_ref().filter(|it| is_changed_meanwhile(cx, it)) else {
            return Ok(Self { rule: mine, ..self });
        };
        let base = revision(cx, binding, "seen").unwrap_or(&binding.current).clone();
        let rule = merge::bindings(&base.into(), &mine, &binding.current.clone().into());
        Ok(Self { is_merged: true, ..Self::of(cx, self.binding, rule).await? })
    }

    /// The revision that saving may replace. It advances only once the form has the newer changes.
    pub(super) fn seen(&self, cx: &Context<'_>) -> Option<u64> {
        let sent = cx.number("seen").ok().flatten().filter(|_| !self.is_merged);
        self.binding.as_ref().map(|binding| sent.unwrap_or(binding.current.revision))
    }

    /// A refusal in the words of the form, and not in those of the API or the command line.
    pub(super) fn reworded(&self, failure: &Failure) -> Failure {
        // The fields of the test form are those of the API without their group.
        let path = failure.field.as_deref().unwrap_or_default();
        let mut failure = match path.split_once('.') {
            Some(("request" | "load" | "facts", name)) => failure.clone().of_field(path, name),
            _ => failure.clone(),
        };
        let detail = &mut failure.detail;
        for (api::SettingHelp { key, .. }, _) in &self.fields {
            *detail = detail.replace(&format!("`{key}`: "), &format!("“{}”: ", fields::label(key)));
        }
        *detail = detail.replace(
            "bind the policy with --on-renew (`on_renew`)",
            "choose “Acquires and renewals” under “Applies to”",
        );
        failure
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
