//! Reads a file of certificate authorities, and names its format if it is not PEM.

use crate::error::Error;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject as _};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// A larger file cannot be a certificate bundle.
const BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Reads the certificates in a PEM file. The error says how to convert other formats.
pub fn authorities(path: &Path) -> Result<RootCertStore, Error> {
    load(path).map(|(roots, _)| roots)
}

/// The checked text of the file, for a client that parses it itself.
pub(crate) fn pem(path: &Path) -> Result<Vec<u8>, Error> {
    load(path).map(|(_, text)| text.into_bytes())
}

fn load(path: &Path) -> Result<(RootCertStore, String), Error> {
    let wrong = |what: &str| Error::Usage(format!("{}: {what}", path.display()));
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| wrong(&error.to_string()))? as u64 > BYTES_MAX {
        return Err(wrong("too large for certificates"));
    }
    // A byte order mark hides the BEGIN line after it, and files that were joined have several.
    let text = String::from_utf8_lossy(&bytes).replace('\u{feff}', "");
    let mut roots = RootCertStore::empty();
    for (number, certificate) in (1..).zip(CertificateDer::pem_slice_iter(text.as_bytes())) {
        let why = match certificate.map(|certificate| roots.add(certificate)) {
            Ok(Ok(())) => continue,
            Err(pem::Error::MissingSectionEnd { .. }) => "is cut off: it has no END line",
            Err(pem::Error::IllegalSectionStart { .. }) => "has a damaged BEGIN line",
            Ok(Err(_)) | Err(_) => "is damaged between its BEGIN and END lines",
        };
        return Err(wrong(&format!(
            "PEM certificate number {number} {why}; copy the whole file again, with its line breaks"
        )));
    }
    if roots.is_empty() {
        return Err(wrong(&other_format(path, &bytes, &text)));
    }
    Ok((roots, text))
}

fn other_format(path: &Path, bytes: &[u8], text: &str) -> String {
    let convert = |what: &str, command: &str| {
        let quoted = path.display().to_string().replace('\'', r"'\''");
        format!("this is {what}; convert it: {command} '{quoted}' > converted.pem")
    };
    if RootCertStore::empty().add(CertificateDer::from(bytes)).is_ok() {
        convert("a certificate in DER, not in PEM", "openssl x509 -inform DER -in")
    } else if matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        convert("text in UTF-16", "iconv -f UTF-16 -t UTF-8")
    } else if text.contains("-----BEGIN PKCS7-----") {
        convert("a PKCS #7 bundle", "openssl pkcs7 -print_certs -in")
    } else if text.contains("PRIVATE KEY-----") {
        "this is a private key, and there is no certificate in it; give the authority's certificate"
            .to_owned()
    } else {
        "there is no certificate in it: a PEM file has a line -----BEGIN CERTIFICATE-----"
            .to_owned()
    }
}
