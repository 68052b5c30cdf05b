//! Credentials for the demo's barrier routes: a generated token and callback secret, stored in the
//! data directory, and any that are configured.

use sendoff_core::Result;
use sendoff_server::{Api, Signer};

use crate::configuration::{Configuration, settings};
use crate::demo::shop::DataFolder;
use crate::secret;

/// The bearer tokens and the callback signer.
pub(super) struct Secrets {
    /// The generated token.
    pub(super) token: String,
    pub(super) signer: Signer,
    tokens: Vec<String>,
}

impl Secrets {
    /// Reads the secrets, generating any that are missing.
    pub(super) fn of(configuration: &Configuration, folder: &DataFolder) -> Result<Self> {
        let token = secret::load_or_create(&folder.api_token())?;
        let mut tokens = configuration.secrets(&settings::SERVE_TOKENS)?;
        tokens.push(token.clone());
        let mut secrets = configuration.secrets(&settings::SERVE_CALLBACK_SECRET)?;
        secrets.push(secret::load_or_create(&folder.callback_secret())?);
        Ok(Self { token, signer: Signer::new(secrets)?, tokens })
    }

    /// An API that accepts these secrets.
    pub(super) fn api(self) -> Api {
        Api::new().tokens(self.tokens).signer(self.signer)
    }
}
