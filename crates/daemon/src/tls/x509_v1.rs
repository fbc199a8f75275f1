//! X.509 v1 client certificates. `openssl x509 -req` issues them when given no extensions; Go accepts
//! them and webpki does not.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::{CertificateError, DigitallySignedStruct};
use rustls_pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{ASN1Time, FromDer as _, SubjectPublicKeyInfo, X509Certificate, X509Version};

pub(super) struct V1Certificate<'a> {
    der: &'a [u8],
    parsed: X509Certificate<'a>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl<'a> V1Certificate<'a> {
    /// `None` for every other version.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let (rest, parsed) = X509Certificate::from_der(der).ok()?;
        let is_v1 = rest.is_empty() && parsed.version() == X509Version::V1 && parsed.extensions().is_empty();
        is_v1.then(|| Self {
            der,
            parsed,
            algorithms: rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms,
        })
    }

    /// Checks the validity period, and that a CA in the bundle signed the certificate directly.
    pub(super) fn verify(&self, bundle: &[CertificateDer<'_>], now: UnixTime) -> Result<(), rustls::Error> {
        let now = i64::try_from(now.as_secs()).ok().and_then(|now| ASN1Time::from_timestamp(now).ok());
        let now = now.ok_or(rustls::Error::FailedToGetCurrentTime)?;
        if now < self.parsed.validity().not_before {
            return Err(CertificateError::NotValidYet.into());
        }
        if now > self.parsed.validity().not_after {
            return Err(CertificateError::Expired.into());
        }
        let mut authorities = bundle.iter().filter_map(|der| X509Certificate::from_der(der).ok());
        if authorities.any(|(_, ca)| self.is_signed_by(&ca)) {
            Ok(())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    pub(super) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms
            .any(|algorithm| verifies(*algorithm, self.parsed.public_key(), message, signed.signature()))
        {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    pub(super) fn verify_tls13_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature_with_raw_key(
            message,
            &self.parsed.public_key().raw.into(),
            signed,
            &self.algorithms,
        )
    }

    fn is_signed_by(&self, ca: &X509Certificate<'_>) -> bool {
        let (message, signature) = (self.parsed.tbs_certificate.as_ref(), &self.parsed.signature_value.data);
        ca.subject().as_raw() == self.parsed.issuer().as_raw()
            && matches!(ca.name_constraints(), Ok(None))
            && self.algorithms.all.iter().any(|algorithm| {
                member(self.der, 1) == Some(algorithm.signature_alg_id().as_ref())
                    && verifies(*algorithm, ca.public_key(), message, signature)
            })
    }
}

fn verifies(
    algorithm: &dyn SignatureVerificationAlgorithm,
    key: &SubjectPublicKeyInfo<'_>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    member(key.raw, 0) == Some(algorithm.public_key_alg_id().as_ref())
        && algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok()
}

/// The content of a member of a DER sequence.
fn member(sequence: &[u8], index: usize) -> Option<&[u8]> {
    let first = Any::from_der(Any::from_der(sequence).ok()?.1.data).ok();
    std::iter::successors(first, |(rest, _)| Any::from_der(rest).ok())
        .nth(index)
        .map(|(_, member)| member.data)
}
