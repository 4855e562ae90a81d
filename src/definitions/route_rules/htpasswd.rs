//! Parses password files in the format of Apache's `htpasswd`. The ingress verifies the hashes.

use std::collections::BTreeMap;

/// Maximum bcrypt cost. It is Caddy's default, and takes about a second per attempt.
const MAX_BCRYPT_COST: u32 = 14;
/// Maximum size of a file, which is also the limit of a secret.
const MAX_FILE_BYTES: usize = mesita_base::limits::SECRET.max;

/// The algorithm of a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// `htpasswd -B`.
    Bcrypt,
    /// `htpasswd -m`, which is its default.
    Apr1,
    /// `htpasswd -s`.
    Sha1,
}

/// The hash of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    /// How to verify it.
    pub algorithm: Algorithm,
    /// The hash as the file has it, with its prefix.
    pub text: String,
}

/// An invalid file. The messages never contain a part of it, which could be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HtpasswdError {
    /// There are only comments and empty lines.
    #[error("the htpasswd file has no users; create one with `htpasswd -nB USER`")]
    Empty,
    /// The file is larger than a secret can be.
    #[error("the htpasswd file is larger than {} KiB", MAX_FILE_BYTES / 1024)]
    TooLarge,
    /// The line with this number is malformed.
    #[error(
        "line {0} of the htpasswd file is not USER:HASH with a bcrypt, apr1 or SHA-1 hash; create it with \
         `htpasswd -nB USER`, and write each $ as $$ if it is in a Compose file"
    )]
    Malformed(usize),
    /// Verifying the hash in the line with this number would take too long.
    #[error(
        "line {0} of the htpasswd file has a bcrypt cost above {MAX_BCRYPT_COST}; use `htpasswd -nB -C 10`"
    )]
    TooCostly(usize),
    /// The line with this number repeats a user.
    #[error("line {0} of the htpasswd file repeats a user; remove one of the two lines")]
    Duplicate(usize),
}

/// Returns the hash of each user.
///
/// # Errors
/// The file has no users, or has an invalid line.
pub fn parse(file: &str) -> Result<BTreeMap<String, PasswordHash>, HtpasswdError> {
    if file.len() > MAX_FILE_BYTES {
        return Err(HtpasswdError::TooLarge);
    }
    let mut users = BTreeMap::new();
    for (line, number) in file.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        // nginx allows a comment in a third field.
        let mut fields = line.split(':');
        let (Some(user), Some(hash)) = (fields.next().filter(|user| !user.is_empty()), fields.next()) else {
            return Err(HtpasswdError::Malformed(number));
        };
        let hash = PasswordHash { algorithm: algorithm_of(hash, number)?, text: hash.to_owned() };
        if users.insert(user.to_owned(), hash).is_some() {
            return Err(HtpasswdError::Duplicate(number));
        }
    }
    if users.is_empty() { Err(HtpasswdError::Empty) } else { Ok(users) }
}

fn algorithm_of(hash: &str, line: usize) -> Result<Algorithm, HtpasswdError> {
    let is_encoded = |text: &str, length: usize| {
        text.len() == length
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./+=".contains(&byte))
    };
    match hash.split('$').collect::<Vec<_>>()[..] {
        ["", "2a" | "2b" | "2y", cost, rest] if cost.len() == 2 && is_encoded(rest, 53) => match cost.parse()
        {
            Ok(4..=MAX_BCRYPT_COST) => Ok(Algorithm::Bcrypt),
            Ok(0..4) | Err(_) => Err(HtpasswdError::Malformed(line)),
            Ok(_) => Err(HtpasswdError::TooCostly(line)),
        },
        ["", "apr1", salt, rest] if salt.len() <= 8 && is_encoded(rest, 22) => Ok(Algorithm::Apr1),
        [whole] if whole.strip_prefix("{SHA}").is_some_and(|rest| is_encoded(rest, 28)) => {
            Ok(Algorithm::Sha1)
        }
        _ => Err(HtpasswdError::Malformed(line)),
    }
}
