//! SCRAM with channel binding (RFC 5802) for a gate that ends the TLS connection.
//!
//! The client signs a transcript that includes the hash of the gate's certificate, and PostgreSQL expects one without it.
//! The gate checks the hash, recovers the client's key with the role's stored secret, and signs the other transcript. A
//! wrong password yields a wrong key, which PostgreSQL refuses.

use super::wire::FatalError;
use aws_lc_rs::hmac::{HMAC_SHA256, Key, Tag, sign};
use base64::prelude::{BASE64_STANDARD, Engine};

/// The mechanisms' names, as sent.
pub(super) const PLAIN: &[u8] = b"SCRAM-SHA-256\0";
pub(super) const BOUND: &[u8] = b"SCRAM-SHA-256-PLUS\0";
const BOUND_HEADER: &str = "p=tls-server-end-point,,";
const PLAIN_HEADER: &str = "n,,";

/// A role's entry in `pg_authid`.
#[derive(Debug)]
pub(super) struct ScramSecret {
    stored: Key,
    server: Key,
}

impl ScramSecret {
    /// Parses `SCRAM-SHA-256$ITERATIONS:SALT$STORED_KEY:SERVER_KEY`. Anything else gives keys with which the exchange fails
    /// as late as with a wrong password, so that it does not reveal which roles exist.
    pub(super) fn parse(entry: &str) -> Self {
        let (_parameters, keys) = entry.rsplit_once('$').unwrap_or_default();
        let (stored_key, server_key) = keys.split_once(':').unwrap_or_default();
        let key = |text| Key::new(HMAC_SHA256, &BASE64_STANDARD.decode(text).unwrap_or_default());
        Self { stored: key(stored_key), server: key(server_key) }
    }
}

fn malformed() -> FatalError {
    FatalError::new("08P01", "malformed SCRAM message")
}

/// An exchange in which the client chose channel binding.
#[derive(Debug)]
pub(super) struct BoundExchange {
    /// The client's first message, without its header.
    first: String,
}

impl BoundExchange {
    /// Reads the body of a `SASLInitialResponse`. Returns the first message for PostgreSQL, or `None` if the client does not
    /// bind.
    pub(super) fn start(body: &[u8]) -> Result<Option<(Self, String)>, FatalError> {
        // The message's length follows the mechanism.
        let message = |mechanism| body.strip_prefix(mechanism).and_then(|rest| rest.get(4..));
        // The flag `y` means that the client could bind but saw no offer. The gate made an offer, so someone in between
        // has stripped it.
        if message(PLAIN).is_some_and(|first| first.starts_with(b"y")) {
            let why = "the client supports channel binding, but did not receive the gate's offer of it";
            return Err(FatalError::new("28000", why));
        }
        let Some(first) = message(BOUND) else { return Ok(None) };
        let first =
            str::from_utf8(first).ok().and_then(|first| first.strip_prefix(BOUND_HEADER)).ok_or_else(malformed)?;
        Ok(Some((Self { first: first.to_owned() }, format!("{PLAIN_HEADER}{first}"))))
    }

    /// Checks the binding in the client's last message. Returns the last message for PostgreSQL, and the one for the client
    /// if PostgreSQL accepts that.
    pub(super) fn finish(
        &self,
        challenge: &[u8],
        response: &[u8],
        end_point: &[u8],
        secret: &ScramSecret,
    ) -> Result<(String, String), FatalError> {
        let response = str::from_utf8(response).map_err(|_| malformed())?;
        let (signed, proof) = response.rsplit_once(",p=").ok_or_else(malformed)?;
        let binding = format!("c={},", BASE64_STANDARD.encode([BOUND_HEADER.as_bytes(), end_point].concat()));
        let rest =
            signed.strip_prefix(&binding).ok_or(FatalError::new("28000", "SCRAM channel binding check failed"))?;
        let unbound = format!("c={},{rest}", BASE64_STANDARD.encode(PLAIN_HEADER));
        let signature = |key: &Key, last: &str| -> Tag {
            sign(key, &[self.first.as_bytes(), challenge, last.as_bytes()].join(&b","[..]))
        };
        let mut proof = BASE64_STANDARD.decode(proof).map_err(|_| malformed())?;
        // A proof is the client's key XOR a signature. The first mask recovers the key, and the second makes the new
        // proof.
        for mask in [signature(&secret.stored, signed), signature(&secret.stored, &unbound)] {
            proof.iter_mut().zip(mask.as_ref()).for_each(|(byte, mask)| *byte ^= mask);
        }
        let proof = BASE64_STANDARD.encode(&proof);
        let verifier = BASE64_STANDARD.encode(signature(&secret.server, signed));
        Ok((format!("{unbound},p={proof}"), format!("v={verifier}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn start(mechanism: &[u8], first: &[u8]) -> Result<Option<(BoundExchange, String)>, FatalError> {
        BoundExchange::start(&[mechanism, b"\0\0\0\0", first].concat())
    }

    #[test]
    fn other_certificate_and_removed_offer_are_refused() {
        assert!(start(PLAIN, b"n,,n=,r=a").unwrap().is_none());
        assert_eq!(start(PLAIN, b"y,,n=,r=a").unwrap_err().code, "28000");
        let (exchange, first) = start(BOUND, b"p=tls-server-end-point,,n=,r=a").unwrap().unwrap();
        assert_eq!(first, "n,,n=,r=a");
        let response = format!("c={},r=ab,p=AAAA", BASE64_STANDARD.encode("p=tls-server-end-point,,ours"));
        let finish = |end_point| exchange.finish(b"r=ab", response.as_bytes(), end_point, &ScramSecret::parse(""));
        assert!(finish(b"ours").unwrap().0.starts_with("c=biws,r=ab,p="));
        assert_eq!(finish(b"else").unwrap_err().code, "28000");
    }

    proptest! {
        #[test]
        fn arbitrary_messages_never_pass_the_binding_check(first in any::<Vec<u8>>(), last in any::<Vec<u8>>()) {
            prop_assert!(start(BOUND, &first).is_err());
            let exchange = BoundExchange { first: String::new() };
            prop_assert!(exchange.finish(&first, &last, b"ours", &ScramSecret::parse("")).is_err());
        }
    }
}
