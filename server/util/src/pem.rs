//! Reads certificates and private keys from PEM files.
//!
//! People often supply a file in another format, or one that was damaged by copying. So most of
//! this code diagnoses such files: each error names the file, and says how to repair or convert it.

use crate::file::{self, convert, wrong};
use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::path::Path;

/// The certificates of a file, as authorities to trust.
pub fn ca_certificates(path: &Path) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(path)?);
    Ok(roots)
}

/// Reads all certificates of a file. Fails if there is none, or if any is damaged.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let (bytes, text) = read(path)?;
    let is_certificate = |der: &[u8]| RootCertStore::empty().add(der.into()).is_ok();
    let mut all = Vec::new();
    for (number, certificate) in (1..).zip(CertificateDer::pem_slice_iter(text.as_bytes())) {
        let why = match certificate {
            Ok(certificate) if is_certificate(&certificate) => {
                all.push(certificate);
                continue;
            }
            Err(pem::Error::MissingSectionEnd { .. }) => "is cut off: it has no END line",
            Err(pem::Error::IllegalSectionStart { .. }) => "has a damaged BEGIN line",
            Ok(_) | Err(_) => "is damaged between its BEGIN and END lines",
        };
        let cure = "copy the whole file again, with its line breaks";
        return Err(wrong(path, format!("PEM certificate number {number} {why}; {cure}")));
    }
    if !all.is_empty() {
        return Ok(all);
    }
    Err(if is_certificate(&bytes) {
        convert(path, "a certificate in DER, not in PEM", "openssl x509 -inform DER -in")
    } else if text.contains("-----BEGIN PKCS7-----") {
        convert(path, "a PKCS #7 bundle", "openssl pkcs7 -print_certs -in")
    } else if is_pkcs12(&bytes) {
        convert(path, "a PKCS #12 store", "openssl pkcs12 -nodes -in")
    } else if text.contains("PRIVATE KEY-----") {
        wrong(
            path,
            "the file contains a private key but no certificate; give the certificate file instead",
        )
    } else {
        wrong(
            path,
            "there is no certificate in the file: a PEM certificate begins with the line \
             -----BEGIN CERTIFICATE-----",
        )
    })
}

/// Validates a file of certificates and returns its text, for a library that parses PEM itself.
pub fn text(path: &Path) -> Result<String, String> {
    certificates(path).and_then(|_| Ok(read(path)?.1))
}

/// Reads a certificate chain and a private key, and checks that the key belongs to the first
/// certificate.
pub fn certified_key(certificate: &Path, key: &Path) -> Result<CertifiedKey, String> {
    let chain = certificates(certificate)?;
    let signer = rustls::crypto::ring::sign::any_supported_type(&private_key(key)?);
    let kinds = "unsupported private key: it must be RSA of 2048 to 4096 bits, ECDSA on P-256 or P-384, \
         or Ed25519";
    let pair = CertifiedKey::new(chain, signer.map_err(|_| wrong(key, kinds))?);
    match pair.keys_match() {
        Ok(()) => Ok(pair),
        Err(rustls::Error::InconsistentKeys(_)) => {
            let cure = "give the key that the certificate was issued for, and put that \
                        certificate before its CA certificates in the file";
            let file = certificate.display();
            Err(wrong(
                key,
                format!(
                    "this private key is not the key of the first certificate in {file}: {cure}"
                ),
            ))
        }
        Err(error) => {
            let cure = "have it issued again, as X.509 version 3 with a subjectAltName";
            Err(wrong(certificate, format!("the certificate is not usable ({error}): {cure}")))
        }
    }
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let (bytes, text) = read(path)?;
    if text.contains("BEGIN ENCRYPTED") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(convert(
            path,
            "a private key with a password, which is not supported",
            "openssl pkey -in",
        ));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        if is_pkcs12(&bytes) {
            convert(path, "a PKCS #12 store", "openssl pkcs12 -nodes -in")
        } else if PrivateKeyDer::try_from(&*bytes).is_ok() {
            convert(path, "a key in DER, not in PEM", "openssl pkey -inform DER -in")
        } else {
            wrong(
                path,
                "there is no complete key in the file: a PEM private key begins with a line such \
                 as -----BEGIN PRIVATE KEY-----. If the key is in a separate file, give that file \
                 too, for example with --tls-key or --client-key",
            )
        }
    })
}

/// Whether the bytes begin like a PKCS #12 store: a DER sequence whose first item is the integer 3,
/// the format's version.
fn is_pkcs12(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x82, _, _, 2, 1, 3, ..])
}

/// Returns a file's raw bytes, and its text prepared for the PEM parser.
fn read(path: &Path) -> Result<(Vec<u8>, String), String> {
    let bytes = file::bytes(path)?;
    if matches!(*bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return Err(convert(path, "text in UTF-16", "iconv -f UTF-16 -t UTF-8"));
    }
    // Remove all byte order marks. The parser does not recognise a BEGIN line after one, and a file
    // that was concatenated from others can have several.
    let text = String::from_utf8_lossy(&bytes).replace('\u{feff}', "");
    // If an END line and the next BEGIN are on one line, the parser silently drops the second
    // block.
    let joins_blocks = |line: &str| line.starts_with("-----END ") && line.contains("-----BEGIN ");
    if text.split(['\r', '\n']).any(joins_blocks) {
        let why = "two PEM blocks are joined on one line; put a line break before -----BEGIN";
        return Err(wrong(path, why));
    }
    Ok((bytes, text))
}
