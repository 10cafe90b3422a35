//! The web console: a page that lies in the binary, and the sessions of those who signed in at it.
//!
//! The page is a client of the admin API and of S3. It keeps neither the admin token nor a secret: it has a session, and
//! this folder turns a session's request into one that bears the token, or is signed, and hands that to the API, which
//! `node/` gives it. So what may be done is decided where it is decided for every client.
//!
//! # Invariants
//! 1. Without a session nothing is answered but the page's own files, signing in, and downloads that S3 finds signed.
//! 2. The session of a credential never reaches the admin API, and reaches S3 as that credential alone. It ends with
//!    the credential's secret.
//! 3. A session is named by a header, never by a cookie: browsers give cookies to all ports of a host, and add them to
//!    what foreign pages ask for.
//! 4. No object is ever a document of the console's origin.
//! 5. Sessions are bounded in number and in age.

mod assets;
mod buckets;
mod front;
mod links;
mod refusal;
mod relay;
mod sessions;

pub use front::{Console, ConsoleConfig, S3Ports};
pub use relay::Api;
