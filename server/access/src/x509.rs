//! Reads names and dates from X.509 certificates, and checks whether clients will accept a node's
//! own certificate chain.

use leasehold_util::secret::to_hex;
use leasehold_wire::api::Time;
use rustls::pki_types::CertificateDer;
use std::net::IpAddr;
use std::ops::Range;
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::oid::db::rfc5280::ID_KP_SERVER_AUTH;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, ExtendedKeyUsage, SubjectAltName};
use x509_cert::{Certificate, TbsCertificate};

/// One certificate of a node's chain.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    /// How an error message refers to the certificate after "the", such as "certificate".
    pub(crate) label: String,
    /// The period in which the certificate is valid, in Unix milliseconds.
    pub(crate) validity: Range<u64>,
}

pub(crate) fn parse(der: &CertificateDer<'_>) -> Result<TbsCertificate, String> {
    let certificate = Certificate::from_der(der).map_err(|error| error.to_string())?;
    Ok(certificate.tbs_certificate().clone())
}

/// The period in which a certificate is valid, in Unix milliseconds.
pub(crate) fn validity(certificate: &TbsCertificate) -> Range<u64> {
    let ms = |time: x509_cert::time::Time| time.to_unix_duration().as_millis() as u64;
    ms(certificate.validity().not_before)..ms(certificate.validity().not_after)
}

/// The name of a certificate's CA, with the id of its key, because two CAs may have the same name.
pub(crate) fn issuer(certificate: &TbsCertificate) -> String {
    let extension = certificate.get_extension::<AuthorityKeyIdentifier>().ok().flatten();
    match extension.and_then(|(_, authority)| authority.key_identifier) {
        Some(id) => format!("{} (key id {})", certificate.issuer(), to_hex(id.as_bytes())),
        None => certificate.issuer().to_string(),
    }
}

/// Follows a node's chain from its own certificate towards the root, and checks each certificate.
/// Returns these certificates, the earliest expiry first, and the first *flaw* if there is one.
///
/// A flaw is a defect that only some clients reject. One is a certificate without a DNS name or IP
/// address, since some clients accept its common name instead. The other is an invalid certificate
/// above the direct issuer, since a client may trust a CA below it. If the node's own certificate
/// or its direct issuer is invalid, the result is an error.
pub(crate) fn check_server_chain(
    chain: &[CertificateDer<'_>],
    now_ms: u64,
) -> Result<(Vec<Link>, Option<String>), String> {
    let leaf = parse(&chain[0])?;
    let mut links = vec![check_link(&leaf, "certificate".to_owned(), now_ms)?];
    let mut flaw = host_names(&leaf).is_empty().then(|| {
        let cure = "have the certificate issued again, with a subjectAltName for each name that \
            clients use";
        format!("the certificate has no DNS name and no IP address; {cure}")
    });
    let mut others: Vec<_> = chain[1..].iter().filter_map(|der| parse(der).ok()).collect();
    let mut last = leaf;
    while let Some(issuer) = take_issuer(&last, &mut others, now_ms) {
        let label = format!("CA certificate `{}`", issuer.subject());
        match check_link(&issuer, label.clone(), now_ms) {
            Err(why) if links.len() == 1 => return Err(why),
            checked => flaw = flaw.or(checked.err()),
        }
        links.push(Link { label, validity: validity(&issuer) });
        last = issuer;
    }
    links.sort_by_key(|link| link.validity.end);
    Ok((links, flaw))
}

/// Removes the candidates for the issuer of `of` from `others`, and returns the best: one that is
/// valid now, and among those the one that expires last.
///
/// A bundle may hold unrelated certificates, or a CA's old certificate beside its new one. Clients
/// skip those, so they must not cause an error here.
fn take_issuer(
    of: &TbsCertificate,
    others: &mut Vec<TbsCertificate>,
    now_ms: u64,
) -> Option<TbsCertificate> {
    let candidates = others.extract_if(.., |other| other.subject() == of.issuer());
    candidates.max_by_key(|candidate| {
        let validity = validity(candidate);
        (validity.contains(&now_ms), validity.end)
    })
}

/// Checks that a certificate is valid now, and is not restricted to other uses than TLS servers.
fn check_link(certificate: &TbsCertificate, label: String, now_ms: u64) -> Result<Link, String> {
    let validity = validity(certificate);
    if !validity.contains(&now_ms) {
        let [from, to, now] = [validity.start, validity.end, now_ms].map(Time);
        let how = if now < from { "is not valid yet" } else { "has expired" };
        let cure = "renew the certificate, or correct this machine's clock";
        return Err(format!(
            "the {label} {how}: its validity is from {from} to {to}, and now it is {now}; {cure}"
        ));
    }
    if let Ok(Some((_, ExtendedKeyUsage(purposes)))) =
        certificate.get_extension::<ExtendedKeyUsage>()
        && !purposes.contains(&ID_KP_SERVER_AUTH)
    {
        let cure = "have it issued again, with the extended key usage serverAuth";
        return Err(format!("the {label} is not valid for TLS server authentication; {cure}"));
    }
    Ok(Link { label, validity })
}

/// The certificate's subject alternative names, or `None` if that extension cannot be parsed.
fn alternative_names(certificate: &TbsCertificate) -> Option<Vec<GeneralName>> {
    let extension = certificate.get_extension::<SubjectAltName>().ok()?;
    Some(extension.map(|(_, SubjectAltName(names))| names).unwrap_or_default())
}

/// The DNS names and IP addresses of a server.
pub(crate) fn host_names(certificate: &TbsCertificate) -> Vec<String> {
    let as_host = |name: GeneralName| match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(octets) => Some(address(octets.as_bytes())?.to_string()),
        _ => None,
    };
    alternative_names(certificate).into_iter().flatten().filter_map(as_host).collect()
}

/// The URI names of a server, such as its SPIFFE id.
pub(crate) fn uris(certificate: &TbsCertificate) -> Vec<String> {
    let as_uri = |name: GeneralName| match name {
        GeneralName::UniformResourceIdentifier(uri) => Some(uri.to_string()),
        _ => None,
    };
    alternative_names(certificate).into_iter().flatten().filter_map(as_uri).collect()
}

fn address(octets: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

/// The names by which a client certificate's credential is looked up, in that order. They are its
/// DNS and URI names, or its common names if it has neither, followed by its e-mail addresses.
pub(crate) fn client_names(certificate: &TbsCertificate) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut addresses = Vec::new();
    for name in alternative_names(certificate)? {
        match name {
            GeneralName::DnsName(name) | GeneralName::UniformResourceIdentifier(name) => {
                names.push(name.to_string());
            }
            GeneralName::Rfc822Name(address) => addresses.push(address.to_string()),
            _ => {}
        }
    }
    if names.is_empty() {
        names = common_names(certificate);
    }
    // Avoid a duplicate, since a person's common name is often the e-mail address too.
    addresses.retain(|address| !names.contains(address));
    names.extend(addresses);
    Some(names)
}

fn common_names(certificate: &TbsCertificate) -> Vec<String> {
    let common = certificate.subject().iter().filter(|part| part.oid == COMMON_NAME);
    common.filter_map(|part| String::from_utf8(part.value.value().to_vec()).ok()).collect()
}
