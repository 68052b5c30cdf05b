//! Generates and stores random secrets.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use sendoff_core::{Error, ErrorKind, Result};

/// A shorter stored secret is truncated or invalid.
const SECRET_CHARACTERS_MIN: usize = 32;

/// Returns cryptographically secure random bytes.
pub(crate) fn random() -> Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| {
        Error::new(ErrorKind::Unexpected, "drawing random bytes").detail(error.to_string())
    })?;
    Ok(bytes)
}

/// Returns [`random`] bytes in hexadecimal.
pub(crate) fn random_text() -> Result<String> {
    Ok(hex::encode(random()?))
}

/// Reads the secret in a file. If there is none, generates it in a file that only its owner can
/// read.
pub(crate) fn load_or_create(path: &Path) -> Result<String> {
    let failed = |error: std::io::Error| {
        Error::new(ErrorKind::Unexpected, "keeping a secret")
            .subject(path.display().to_string())
            .caused_by(error)
    };
    match sendoff_core::text::read_file(path) {
        Ok(text) if text.trim().len() >= SECRET_CHARACTERS_MIN => {
            return Ok(text.trim().to_owned());
        }
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(failed(error)),
    }
    let secret = random_text()?;
    let new = path.with_extension("new");
    // A file left by a crash may have any permissions.
    let _ = fs::remove_file(&new);
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&new)
        .and_then(|mut file| {
            writeln!(file, "{secret}")?;
            file.sync_all()?;
            fs::rename(&new, path)
        })
        .map_err(failed)?;
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::load_or_create;

    #[test]
    fn stored_secret_is_private_and_stable() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        let secret = load_or_create(&path).unwrap();
        assert!(secret.len() >= 64);
        assert_eq!(load_or_create(&path).unwrap(), secret);
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        // Truncated by a crash.
        std::fs::write(&path, "").unwrap();
        assert_ne!(load_or_create(&path).unwrap(), secret);
    }
}
