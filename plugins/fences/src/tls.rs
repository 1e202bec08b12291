//! The two TLS configurations for connections to PostgreSQL: one that verifies the server's
//! certificate, and one for `sslmode=prefer` that accepts any certificate, as libpq does.

use crate::error::Error;
use leasehold_util::pem::ca_certificates;
use leasehold_util::tls::{builder, client, provider};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme};
use std::path::Path;
use std::sync::Arc;
use x509_cert::Certificate;
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::spki::SubjectPublicKeyInfoOwned;

/// Trusts the authorities of the machine, or those in `ca_file` alone.
pub(crate) fn config(ca_file: Option<&Path>) -> Result<ClientConfig, Error> {
    Ok(client(ca_file.map(ca_certificates).transpose().map_err(Error::Usage)?))
}

/// Encrypts, but accepts any certificate. Use it only where a connection without TLS would be
/// accepted too, so that verifying would add no security.
pub(crate) fn unverified() -> ClientConfig {
    let any = AnyCertificate(provider().signature_verification_algorithms);
    builder().dangerous().with_custom_certificate_verifier(Arc::new(any)).with_no_client_auth()
}

/// Accepts any certificate, but still checks that the server has the certificate's private key.
/// SCRAM channel binding relies on that check.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?.subject_public_key;
        // In TLS 1.2 a scheme does not name the curve, so it stands for several algorithms.
        let schemes = self.0.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let valid = schemes.flat_map(|(_, algorithms)| *algorithms).any(|algorithm| {
            algorithm.verify_signature(key.raw_bytes(), message, signed.signature()).is_ok()
        });
        valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?.to_der().map_err(|_| CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key.into(), signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// Extracts a certificate's public key. We cannot use the parser of rustls, because it refuses
/// X.509 version 1, which `openssl x509 -req` produces and libpq accepts.
fn public_key(certificate: &[u8]) -> Result<SubjectPublicKeyInfoOwned, CertificateError> {
    let parsed = Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.tbs_certificate().subject_public_key_info().clone())
}
