//! The certificate of `--tls-cert`.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use chrono::Utc;
use common::types::{Problem, ProblemCode};
use parking_lot::RwLock;
use rustls::{
    InconsistentKeys,
    crypto::aws_lc_rs::sign::any_supported_type,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use super::{
    ca::{Validity, pem},
    log_alarms,
};
use crate::process::failure::{Failure, SETTINGS};

/// How often to look for changes in the files.
const RELOAD_EVERY: Duration = Duration::from_secs(5);

/// A certificate from `--tls-cert` and `--tls-key`, for clients other than ours. It may come from a public
/// CA, and expire.
#[derive(Debug)]
pub struct GivenCertificate {
    certificate: PathBuf,
    key: PathBuf,
    current: RwLock<Arc<CertifiedKey>>,
    /// Why the files cannot be used any more.
    fault: RwLock<Option<String>>,
}

impl GivenCertificate {
    /// Reads the files of a certificate and its key.
    pub fn open(certificate: &Path, key: &Path) -> Result<Self, Failure> {
        let loaded = load(certificate, key);
        let loaded =
            loaded.map_err(|error| Failure::new(SETTINGS, format!("--tls-cert: {error}")))?;
        let given = Self {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            current: RwLock::new(Arc::new(loaded)),
            fault: RwLock::new(None),
        };
        log_alarms(given.problems());
        Ok(given)
    }

    /// Reloads the files when they change, until the task is aborted.
    pub async fn watch_files(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RELOAD_EVERY).await;
            let this = Arc::clone(&self);
            let _ = common::task::blocking(move || this.reload()).await;
        }
    }

    /// Returns what is wrong with the certificate and its files.
    pub fn problems(&self) -> Vec<Problem> {
        let name = "the certificate in --tls-cert";
        let advice = "replace the files; the member needs no restart";
        let now = Utc::now().timestamp();
        let expiry = self.validity().and_then(|it| it.problem(now, name, advice));
        let fault = self.fault.read().clone();
        let fault = fault.map(|fault| Problem::new(ProblemCode::CertificateUnusable, fault));
        expiry.into_iter().chain(fault).collect()
    }

    /// Returns whether a start would accept the files, as they were last read.
    pub fn is_usable(&self) -> bool {
        self.fault.read().is_none()
    }

    /// Returns the earliest expiry in the chain, in seconds since 1970.
    pub fn expiry(&self) -> Option<i64> {
        self.validity()?.expiry()
    }

    fn validity(&self) -> Option<Validity> {
        Validity::of(&self.current.read().cert)
    }

    /// Uses changed files. If they cannot be used, the old certificate remains.
    fn reload(&self) {
        let fault = match load(&self.certificate, &self.key) {
            Ok(loaded) => {
                if loaded.cert != self.current.read().cert {
                    tracing::info!(file = %self.certificate.display(), "using the new certificate");
                    *self.current.write() = Arc::new(loaded);
                }
                None
            }
            Err(error) => Some(format!("the old certificate is still in use: {error}")),
        };
        if let Some(fault) = fault.as_ref().filter(|_| self.fault.read().is_none()) {
            tracing::warn!(fault, "cannot use --tls-cert");
        }
        *self.fault.write() = fault;
    }
}

impl ResolvesServerCert for GivenCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.read()))
    }
}

fn load(certificate: &Path, key: &Path) -> Result<CertifiedKey, String> {
    let chain = parse_file(certificate, pem::certificates)?;
    let private = parse_file(key, |text| {
        any_supported_type(&pem::keys(text)?[0]).map_err(|error| error.to_string())
    })?;
    let pair = CertifiedKey::new(chain, private);
    match pair.keys_match() {
        Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => Err(format!(
            "{} does not belong to the key in {}",
            certificate.display(),
            key.display()
        )),
        Err(
            error @ (rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented),
        ) => Err(format!("{}: {error}", certificate.display())),
        _ => Ok(pair),
    }
}

fn parse_file<T>(path: &Path, parse: impl Fn(&str) -> Result<T, String>) -> Result<T, String> {
    let text = pem::read_file(path).map_err(|error| error.to_string());
    text.and_then(|text| parse(&text))
        .map_err(|error| format!("{}: {error}", path.display()))
}
