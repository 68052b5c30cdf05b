//! Named admin tokens, and the login links, sessions and CSRF tokens derived from them.
//!
//! Everything is signed with the token itself. So nothing is stored, replicas accept each other's
//! sessions, and removing a token ends its sessions.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use sendoff_core::Error;
use sendoff_core::time::Clock;
use sha2::{Digest, Sha256, Sha512};

use super::failure::{Failure, Result};
use crate::auth::TOKEN_BYTES_MIN;
use crate::problem::Code;
use crate::secret::Secrets;

pub(crate) const SESSION_S: i64 = 12 * 3_600;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Reader,
    Operator,
}

/// Keeps a signature from being used for anything else.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Purpose {
    Bearer = 0,
    Link = 1,
    Session = 2,
    Csrf = 3,
}

/// The holder of a token.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) role: Role,
    token: String,
}

impl User {
    pub(crate) fn require_operator(&self) -> Result<()> {
        match self.role {
            Role::Operator => Ok(()),
            Role::Reader => Err(Failure::new(Code::ReadOnly, "this needs an operator token")),
        }
    }

    fn mac(&self, purpose: Purpose, text: &[u8]) -> Hmac<Sha256> {
        // SHA-512 yields exactly one key block of HMAC-SHA256.
        let mac = <Hmac<Sha256> as KeyInit>::new(&Sha512::digest(&self.token));
        mac.chain_update([purpose as u8]).chain_update(text)
    }

    pub(crate) fn sign(&self, purpose: Purpose, text: &[u8]) -> String {
        URL_SAFE_NO_PAD.encode(self.mac(purpose, text).finalize().into_bytes())
    }

    /// Compares in constant time.
    pub(crate) fn has_signed(&self, purpose: Purpose, text: &[u8], signature: &str) -> bool {
        let signature = URL_SAFE_NO_PAD.decode(signature);
        signature.is_ok_and(|bytes| self.mac(purpose, text).verify_slice(&bytes).is_ok())
    }

    /// A ticket for [`Access::redeem`].
    pub(crate) fn issue(&self, purpose: Purpose) -> String {
        self.ticket(purpose, Clock::system().now().as_second() + SESSION_S)
    }

    fn ticket(&self, purpose: Purpose, expires_s: i64) -> String {
        format!("{expires_s}.{}", self.sign(purpose, &expires_s.to_be_bytes()))
    }
}

#[derive(Clone, Default)]
pub(crate) struct Access(Vec<User>);

impl Access {
    pub(super) fn add(&mut self, name: String, role: Role, token: String) {
        self.0.push(User { name, role, token });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn check(&self) -> sendoff_core::Result<()> {
        Secrets::new(self.0.iter().map(|user| &user.token))
            .checked("admin token", TOKEN_BYTES_MIN)?;
        for (index, user) in self.0.iter().enumerate() {
            if user.name.is_empty() || self.0[..index].iter().any(|other| other.token == user.token)
            {
                let detail = format!("admin token {} has no name, or is listed twice", index + 1);
                return Err(Error::invalid("checking secrets", detail));
            }
        }
        Ok(())
    }

    pub(super) fn named(&self, name: &str) -> Option<&User> {
        self.0.iter().find(|user| user.name == name)
    }

    pub(crate) fn authenticate(&self, token: &[u8]) -> Option<&User> {
        self.0.iter().find(|user| {
            user.has_signed(
                Purpose::Bearer,
                token,
                &user.sign(Purpose::Bearer, user.token.as_bytes()),
            )
        })
    }

    pub(crate) fn redeem(&self, purpose: Purpose, ticket: &str) -> Option<&User> {
        let (expires, signature) = ticket.split_once('.')?;
        let now_s = Clock::system().now().as_second();
        let expires_s = expires.parse::<i64>().ok().filter(|expires_s| *expires_s > now_s)?;
        self.0.iter().find(|user| user.has_signed(purpose, &expires_s.to_be_bytes(), signature))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_bound_to_its_token_purpose_and_expiry() {
        let mut access = Access::default();
        access.add("ops".to_owned(), Role::Operator, "a".repeat(16));
        access.add("viewer".to_owned(), Role::Reader, "b".repeat(16));
        let ticket = access.0[1].issue(Purpose::Session);
        assert_eq!(access.redeem(Purpose::Session, &ticket).unwrap().role, Role::Reader);
        assert!(access.redeem(Purpose::Link, &ticket).is_none());
        assert!(access.authenticate(ticket.as_bytes()).is_none());
        let expired = access.0[1].ticket(Purpose::Session, 1);
        let cut = (0..ticket.len()).map(|end| ticket[..end].to_owned());
        for invalid in cut.chain([expired, format!("9{ticket}")]) {
            assert!(access.redeem(Purpose::Session, &invalid).is_none(), "{invalid}");
        }
        access.0.pop();
        assert!(access.redeem(Purpose::Session, &ticket).is_none());
    }
}
