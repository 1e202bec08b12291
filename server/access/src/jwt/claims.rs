//! Checks and evaluates the conditions of claim rules. A claim rule is a credential for all JWTs
//! that meet its conditions.
//!
//! A condition is written `NAME=VALUE`. A JWT meets it if the claim `NAME` has that value, or is a
//! list that contains it. Dots in the name lead into nested objects. The value may have one
//! wildcard, as in `acme/*`, `acme:*` or `*@acme.example`.

use serde_json::{Map, Value};

/// Checks the syntax of a condition. The error continues a sentence about the condition.
///
/// A `*` must stand next to a separator, because `acme*` would also admit whoever registers
/// `acme-evil` with a public issuer.
pub(crate) fn check(condition: &str) -> Result<(), &'static str> {
    let Some((name, value)) = condition.split_once('=') else {
        return Err("is not NAME=VALUE, like `groups=payments`");
    };
    let is_padded = |text: &str| text.trim() != text || text.starts_with(['"', '\'', '\u{feff}']);
    if name.is_empty() || value.is_empty() {
        return Err("lacks a name or a value: write NAME=VALUE");
    }
    if is_padded(name) || is_padded(value) || condition.contains(char::is_control) {
        return Err("has a space, a quote or a control character around its name or value");
    }
    let fixed = value.strip_suffix("/*").or(value.strip_suffix(":*")).or(value.strip_prefix("*@"));
    if name.contains('*') || fixed == Some("") || fixed.unwrap_or(value).contains('*') {
        return Err(
            "has a `*` in an unsupported position: use it as in `acme/*`, `acme:*` or `*@acme.example`",
        );
    }
    Ok(())
}

/// The name of the claim that a condition reads.
pub(crate) fn name_in(condition: &str) -> &str {
    condition.split_once('=').map_or(condition, |(name, _)| name)
}

/// Whether the claims of a JWT meet a condition.
pub(crate) fn meet(claims: &Value, condition: &str) -> bool {
    let Some((name, wanted)) = condition.split_once('=') else { return false };
    let is_address = name == "email" || wanted.starts_with("*@");
    find(claims, name).is_some_and(|value| match value {
        Value::String(address) if is_address => {
            has(&with_lower_domain(address).into(), &with_lower_domain(wanted))
        }
        _ => has(value, wanted),
    })
}

/// Puts the domain of an e-mail address into lower case. Domains are case-insensitive, and Entra ID
/// sends an address in whatever case somebody has typed it.
fn with_lower_domain(address: &str) -> String {
    match address.rsplit_once('@') {
        Some((mailbox, domain)) => format!("{mailbox}@{}", domain.to_ascii_lowercase()),
        None => address.to_owned(),
    }
}

/// Whether the issuer has left a claim out because it is too long, and has listed it in
/// `_claim_names` instead. Entra ID does so for a person in more than 200 groups.
pub(crate) fn is_left_out(claims: &Value, name: &str) -> bool {
    claims["_claim_names"].get(name).is_some() && find(claims, name).is_none()
}

/// Adds the claims from the provider's UserInfo endpoint that the ID token lacks. The token's own
/// claims take precedence, except that an e-mail address is unverified if either source says so.
pub(crate) fn complete(claims: &mut Value, user_info: &Map<String, Value>) {
    for (name, value) in user_info {
        let is_veto = name == "email_verified" && has(value, "false");
        if claims[name].is_null() || is_veto {
            claims[name] = value.clone();
        }
    }
}

/// Looks up a claim. An `email` that the issuer marks as unverified counts as missing, because
/// anybody can type any address into a profile.
pub(crate) fn find<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    if name == "email" && has(&claims["email_verified"], "false") {
        return None;
    }
    descend(claims, name)
}

/// Follows a dotted path into nested objects. A dot may also be part of a key, as in
/// `kubernetes.io.namespace`, so every way to split the path is tried.
fn descend<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    let below = |(at, _)| descend(value.get(&path[..at])?, &path[at + 1..]);
    value.get(path).or_else(|| path.match_indices('.').find_map(below))
}

/// Whether a claim's value, or any item of it if it is a list, matches the value of a condition.
fn has(value: &Value, wanted: &str) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| has(item, wanted)),
        Value::String(text) => match wanted.split_once('*') {
            Some((start, end)) => text.starts_with(start) && text.ends_with(end),
            None => text == wanted,
        },
        Value::Bool(flag) => wanted.parse() == Ok(*flag),
        Value::Number(number) => number.to_string() == wanted,
        Value::Null | Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn lists_paths_and_patterns_are_matched_exactly() {
        let mut claims = json!({
            "groups": ["pay", "CN=ops,O=x"], "kubernetes.io": {"namespace": "jobs"},
            "repository": "acme/shop", "id": 7, "protected": true, "email": "a@acme.example",
        });
        for met in
            "groups=pay groups=CN=ops,O=x kubernetes.io.namespace=jobs repository=acme/* id=7 \
                    protected=true email=*@acme.example"
                .split(' ')
        {
            assert!(check(met).is_ok() && meet(&claims, met), "{met}");
        }
        for unmet in ["groups=pa", "groups=Pay", "namespace=jobs", "repository=acm/*", "none=null"]
        {
            assert!(!meet(&claims, unmet), "{unmet}");
        }
        claims["email"] = json!("Ann@Acme.Example");
        assert!(meet(&claims, "email=*@acme.example") && meet(&claims, "email=Ann@ACME.example"));
        assert!(!meet(&claims, "email=ann@acme.example"));
        claims["email_verified"] = json!("false");
        assert!(!meet(&claims, "email=*@acme.example"));
    }

    #[test]
    fn a_condition_that_would_mislead_is_refused() {
        for wrong in ["groups", "=a", "a=", "a=*", "a=acme*", "a=/*", "a=*@x/*", "a = b", "a=\"b\""]
        {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }
}
