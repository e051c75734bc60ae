//! Creates and reads cluster secrets, access tokens and certificates.

pub(super) mod certs;
pub(super) mod init;
pub(super) mod secret;
pub(super) mod token;
