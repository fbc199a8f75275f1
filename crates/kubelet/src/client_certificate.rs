//! Reports an expired client certificate, which the API server answers with no more than "Unauthorized".

use std::path::PathBuf;
use std::time::Duration;

use jiff::Timestamp;

const INTERVAL: Duration = Duration::from_secs(60);

/// Logs an error every minute while the kubeconfig's certificate is expired.
pub(crate) async fn report_expiry(kubeconfig: PathBuf) {
    loop {
        let identity = client::Session::from_file(&kubeconfig).ok().and_then(|session| session.identity);
        let expiry = identity.and_then(|(certificate, _)| not_after(&certificate.read().ok()?));
        if let Some(expiry) = expiry.filter(|expiry| *expiry < container_runtime::time::now()) {
            tracing::error!(
                "the kubelet's client certificate expired at {expiry}; if this host's clock is right, run: kubeadm \
                 certs renew all --token TOKEN"
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn not_after(pem: &[u8]) -> Option<Timestamp> {
    let block = x509_parser::pem::Pem::iter_from_buffer(pem)
        .map_while(Result::ok)
        .find(|block| block.label == "CERTIFICATE")?;
    let seconds = block.parse_x509().ok()?.validity().not_after.timestamp();
    Timestamp::from_second(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_is_found_behind_the_key() {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
        let file = key.serialize_pem() + &certificate.pem();
        assert_eq!(not_after(file.as_bytes()), "4096-01-01T00:00:00Z".parse().ok());
        assert_eq!(not_after(key.serialize_pem().as_bytes()), None);
    }
}
