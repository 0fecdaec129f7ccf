//! The flags that name certificates, and the reading of their files. Refuses a key that others can read.

use crate::Fault;
use crate::who::{Mapped, Part};
use std::path::{Path, PathBuf};
use tidegate_process::secret;

/// What a program speaks TLS with. All files are PEM, and are read again when they change.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
// Other flags of a program may have come from another `Access`.
#[group(id = "tls")]
pub struct Access {
    /// This program's certificate, and its key unless --tls-key names another file: it speaks TLS with the other parts.
    /// Mode 0600. Read again when it changes.
    #[arg(long, value_name = "FILE", env = "TIDEGATE_TLS_CERT")]
    pub tls_cert: Option<PathBuf>,
    /// The certificate's key, mode 0600, where it has a file of its own.
    #[arg(long, value_name = "FILE", env = "TIDEGATE_TLS_KEY")]
    pub tls_key: Option<PathBuf>,
    /// Certificates of the authorities that are trusted to say who a part is.
    #[arg(long, value_name = "FILE", env = "TIDEGATE_TLS_CA")]
    pub tls_ca: Option<PathBuf>,
    /// Whose a SPIFFE id of another PKI is; a `*` at its end stands for any text. Repeat it, or divide by commas.
    #[arg(long, value_name = "PART[/NAME]=ID", env = "TIDEGATE_TLS_ROLE", value_delimiter = ',')]
    pub tls_role: Vec<Mapped>,
}

/// What the files held at one moment.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Files {
    /// Certificates and key, as text.
    pub(crate) own: Option<(String, String)>,
    pub(crate) ca: String,
}

impl Access {
    /// Whether any certificate is named.
    #[must_use]
    pub fn is_given(&self) -> bool {
        self.tls_cert.is_some() || self.tls_key.is_some() || self.tls_ca.is_some()
    }

    /// Where the certificate's key is.
    pub(crate) fn key(&self) -> Option<&Path> {
        self.tls_key.as_deref().or(self.tls_cert.as_deref())
    }

    /// The certificate's file, for people.
    pub(crate) fn shown(&self) -> String {
        self.tls_cert.as_ref().map_or_else(String::new, |file| file.display().to_string())
    }

    /// Refuses flags that cannot be meant together. A `part` shows a certificate; anybody else may be without.
    pub(crate) fn check(&self, part: Option<Part>) -> Result<(), Fault> {
        if self.tls_cert.is_none() && (self.tls_key.is_some() || part.is_some()) {
            let makes = |part: Part| format!("{} makes one", part.issued_by());
            let mend = part.map_or_else(|| "--tls-key belongs to one".to_owned(), makes);
            return Err(Fault(format!("--tls-cert is missing: {mend}")));
        }
        if self.tls_ca.is_none() {
            return Err(Fault::new("--tls-ca is missing: whom to trust; `tidegate pki init` writes such a `ca.pem`"));
        }
        Ok(())
    }

    /// Reads the files as they are now.
    pub(crate) fn read(&self) -> Result<Files, Fault> {
        let ca = self.tls_ca.as_deref().unwrap_or(Path::new(""));
        let own = match (&self.tls_cert, self.key()) {
            (Some(cert), Some(key)) => {
                let secret = secret::read(key)?;
                Some((if key == cert { secret.clone() } else { open(cert)? }, secret))
            }
            _ => None,
        };
        Ok(Files { own, ca: open(ca)? })
    }
}

fn open(path: &Path) -> Result<String, Fault> {
    std::fs::read_to_string(path).map_err(|e| Fault(format!("{} cannot be read: {e}", path.display())))
}
