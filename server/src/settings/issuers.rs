//! Reads the issuers whose JSON Web Tokens (JWTs) the node accepts. They come from `--jwt-issuer`,
//! from `--oidc-issuer` (the provider for single sign-on), and from `--jwt-issuers-file`.

use super::resolve::Reader;
use leasehold_access::{AccessSettings, Issuer, Oidc};
use leasehold_util::file;
use std::collections::BTreeMap;
use std::path::Path;

/// The limit on issuers in the file. Each issuer costs a background task that fetches its keys.
const ISSUERS_MAX: usize = 32;
/// The longest name of an issuer. The name is the prefix of its callers' principals, whose length
/// is limited, so it must leave room for the caller's own name.
const NAME_BYTES_MAX: usize = 24;

impl Reader<'_> {
    pub(super) fn issuers(&mut self, access: &mut AccessSettings) {
        access.oidc = self.oidc();
        let mut all = Vec::from_iter(self.jwt_issuer());
        all.extend(access.oidc.as_ref().map(|oidc| oidc.issuer.clone()));
        self.file("jwt_issuers_file", |path| add_from_file(&mut all, &path));
        access.issuers = all;
    }

    fn jwt_issuer(&mut self) -> Option<Issuer> {
        let mut issuer = Issuer::new(Issuer::JWT, self.optional("jwt_issuer")?);
        issuer.audience = self.text("jwt_audience");
        issuer.principal_claim = self.text("jwt_principal_claim");
        issuer.keys = self.optional("jwt_keys");
        issuer.ca_file = self.path("jwt_ca_file");
        issuer.bearer_file = self.path("jwt_bearer_file");
        self.check("jwt_issuer", issuer.check().map(|()| issuer))
    }

    fn oidc(&mut self) -> Option<Oidc> {
        let mut issuer = Issuer::new(Issuer::SSO, self.optional("oidc_issuer")?);
        issuer.audience = self.text("oidc_client_id");
        if issuer.audience.is_empty() {
            let what = "OIDC sign-in needs --oidc-client-id, which the provider gives you";
            self.wrong("oidc_issuer", what);
        }
        issuer.principal_claim = self.text("oidc_principal_claim");
        issuer.ca_file = self.path("oidc_ca_file");
        self.check("oidc_issuer", issuer.check());
        let mut oidc = Oidc::new(issuer);
        oidc.client_secret_file =
            self.file("oidc_client_secret_file", |path| file::credential(&path).map(|_| path));
        oidc.scopes = words(&self.text("oidc_scopes"));
        oidc.redirect_urls = words(&self.text("oidc_redirect_url"));
        for url in &oidc.redirect_urls {
            self.check("oidc_redirect_url", Oidc::check_redirect_url(url));
        }
        Some(oidc)
    }
}

/// Splits a list at commas and spaces. OAuth separates scopes with spaces, and our other settings
/// use commas.
fn words(text: &str) -> Vec<String> {
    text.split([',', ' ']).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

fn add_from_file(all: &mut Vec<Issuer>, path: &Path) -> Result<(), String> {
    let expected =
        format!("the file must have 1 to {ISSUERS_MAX} [[issuer]] tables and nothing else");
    let text = file::text(path)?;
    let mut tables: BTreeMap<String, Vec<Issuer>> = toml::from_str(&text).map_err(|error| {
        let hint = leasehold_process::settings::space_hint(&text, &error);
        file::wrong(path, format!("{expected}: {}{hint}", error.to_string().trim_end()))
    })?;
    let issuers = tables.remove("issuer").unwrap_or_default();
    if !tables.is_empty() || !(1..=ISSUERS_MAX).contains(&issuers.len()) {
        return Err(file::wrong(path, expected));
    }
    for issuer in issuers {
        check(&issuer, all)
            .map_err(|why| file::wrong(path, format!("the issuer {:?}: {why}", issuer.name)))?;
        all.push(issuer);
    }
    Ok(())
}

/// Checks an issuer from the file, by itself and against the issuers before it.
fn check(issuer: &Issuer, others: &[Issuer]) -> Result<(), String> {
    let name = issuer.name.as_str();
    let is_word = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    if !is_word || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err(format!(
            "an issuer's name must have 1 to {NAME_BYTES_MAX} lower-case letters, digits \
             and hyphens"
        ));
    }
    if [Issuer::JWT, Issuer::SSO].contains(&name) || others.iter().any(|it| it.name == name) {
        return Err(
            "the name is used by another issuer, or reserved for --jwt-issuer or --oidc-issuer"
                .to_owned(),
        );
    }
    if issuer.url.is_empty() || issuer.audience.is_empty() {
        return Err("an issuer's `url` and `audience` must not be empty".to_owned());
    }
    // A credential refers to its issuer by URL. Two issuers with one URL but different keys, as two
    // Kubernetes clusters may be, could therefore use each other's credentials. With the same URL
    // and the same audience, a node could not tell which issuer a JWT belongs to.
    let clashes = |it: &&Issuer| {
        it.url == issuer.url && (it.audience == issuer.audience || it.keys != issuer.keys)
    };
    if let Some(other) = others.iter().find(clashes) {
        return Err(format!(
            "the issuer {} has the same URL; issuers that share a URL must have the same keys \
             and different audiences",
            other.name
        ));
    }
    issuer.check()
}
