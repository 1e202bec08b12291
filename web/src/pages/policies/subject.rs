//! The state that four forms share: binding a policy, editing CEL rules, testing a request, and
//! back-testing (running a policy on recorded requests).
//!
//! The *subject* of such a form is one version of a policy, and the binding that is being made of
//! it. A *binding* applies a version of a policy, with settings, to the locks that match a pattern.
//! Each version describes the settings that it takes, and the form has a field `set.KEY` for each.
//!
//! Somebody else may change the binding while the form is open. The hidden field `seen` therefore
//! holds the number of the revision that the form is based on. If the binding has a newer one, the
//! form keeps what was typed and shows the other change, but cannot be saved. The two edits are not
//! merged, because a merge cannot tell an edited rule from a new one.

use super::changes::is_changed_meanwhile;
use super::{all_policies, binding_path, builtin_policies, fields, policy_path};
use crate::pages::prelude::*;

pub(super) struct Subject {
    /// The stored binding that the form was opened for, if any.
    pub(super) binding: Option<api::Binding>,
    /// The content of the stored binding, or the defaults for a new one.
    pub(super) rule: api::SetBinding,
    pub(super) policy: api::Policy,
    pub(super) version: u64,
    pub(super) summary: String,
    /// Whether the version runs under the larger limits for policies that include an interpreter,
    /// for which `leasehold policy test` needs `--large`.
    pub(super) is_large: bool,
    /// Whether the command line has this version built in, so that testing it needs no download.
    pub(super) is_built_in: bool,
    /// Each setting, and the text in its field.
    pub(super) fields: Vec<(api::SettingHelp, String)>,
}

impl Subject {
    /// Finds the subject from the fields `binding`, `policy` and `version`. The field `switch`,
    /// which the tab of another version sends, overrides `version`. The default is the version that
    /// is bound, or else the newest.
    pub(super) async fn read(cx: &Context<'_>) -> Block<Self> {
        Self::read_or(cx, None).await
    }

    /// As [`Self::read`], but uses the policy `default` if the form names neither a policy nor a
    /// binding.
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
        let (policy, chosen) = find_version(cx, &rule.policy, rule.version).await?;
        let (version, is_large) = (chosen.version, chosen.tier == api::Tier::Large);
        rule.version = Some(version);
        let is_built_in = leasehold_builtin_policies::is_edition(&policy.name, &chosen.sha256);
        let api::PolicyAbout { summary, mut settings, .. } = chosen.about;
        // The binding may have a setting that this version does not describe. It gets a field too,
        // or saving the form would silently drop it.
        for (key, value) in &rule.settings {
            if settings.iter().all(|described| described.key != *key) {
                let (key, kind) = (key.clone(), fields::kind(value).into());
                let help = "This version does not describe it.".into();
                settings.push(api::SettingHelp { key, kind, required: false, default: None, help });
            }
        }
        let fields = settings.into_iter().map(|mut setting| {
            if policy.name == super::rules::POLICY && setting.kind == "texts" {
                setting.kind = fields::PHRASES.into();
            }
            let stored = rule.settings.get(&setting.key);
            let text = stored.map(|it| fields::show_as(&setting.kind, it)).unwrap_or_default();
            let text = cx.value_or(&format!("set.{}", setting.key), text);
            (setting, text)
        });
        let fields = fields.collect();
        Ok(Self { binding, rule, policy, version, summary, is_large, is_built_in, fields })
    }

    /// As [`Context::run_if_posted`], but does nothing if the visitor has only switched to another
    /// version. The tab of a version posts the form merely to keep what was typed.
    pub(super) async fn run_if_posted<T>(
        &self,
        cx: &Context<'_>,
        action: impl Future<Output = Block<T>>,
    ) -> Option<T> {
        if cx.has_any(&["switch"]) { None } else { cx.run_if_posted(action).await }
    }

    /// The binding with these settings, and with the form's fields that say which requests it
    /// evaluates. A back-test and a save both start from this, so that the binding that is saved is
    /// the one that was tested.
    pub(super) fn typed(
        &self,
        cx: &Context<'_>,
        settings: api::Settings,
    ) -> Block<api::SetBinding> {
        let mut rule = self.rule.clone();
        // A pattern that was edited is trimmed, because pasting often adds spaces. An unedited
        // pattern is kept exactly, because its spaces are a part of it.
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

    /// Whether the binding has changed since the form was opened.
    pub(super) fn is_outdated(&self, cx: &Context<'_>) -> bool {
        self.binding.as_ref().is_some_and(|binding| is_changed_meanwhile(cx, binding))
    }

    /// The value of the hidden field `seen`, which is the revision that saving may replace. It
    /// never advances, or the next Save would overwrite a change that the form does not contain.
    pub(super) fn seen(&self, cx: &Context<'_>) -> Option<u64> {
        let sent = cx.number("seen").ok().flatten();
        self.binding.as_ref().map(|binding| sent.unwrap_or(binding.current.revision))
    }

    /// Rewords an error of the API, so that it names the form's fields, and not the API's fields or
    /// the options of the command line.
    pub(super) fn reworded(&self, failure: &Failure) -> Failure {
        // The API's field `request.ttl_ms` is the test form's field `ttl_ms`, and likewise for
        // `load` and `facts`.
        let path = failure.field.as_deref().unwrap_or_default();
        let mut failure = match path.split_once('.') {
            Some(("request" | "load" | "facts", name)) => failure.clone().of_field(path, name),
            _ => failure.clone(),
        };
        let detail = &mut failure.detail;
        for (api::SettingHelp { key, .. }, _) in &self.fields {
            *detail = detail.replace(&format!("`{key}`: "), &format!("“{}”: ", fields::label(key)));
        }
        if failure.reason.as_deref() == Some(api::Problem::NEEDS_ON_RENEW) {
            failure.detail = format!(
                "With these settings, the policy `{}` checks how long a lock has been held, which \
                 is only known at a renewal: choose “Acquires and renewals” under “Applies to”.",
                self.policy.name
            );
        }
        failure
    }

    /// The settings that were posted. An empty field is left out, so that the policy's default
    /// applies.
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

    /// The API's path for an action on this version, such as `test` or `backtest`.
    pub(super) fn path(&self, action: &str) -> String {
        format!("{}/versions/{}/{action}", policy_path(&self.policy.name), self.version)
    }
}

/// Finds a stored or built-in policy, and its version `number`, or else its newest version. It
/// reads the lists of policies, because the API's route for a single policy would wait for a report
/// from every node.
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
