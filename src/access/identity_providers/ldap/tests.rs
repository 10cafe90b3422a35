//! Tests of the LDAP sign-in, against a server that replays prepared responses.

use std::collections::BTreeMap;
use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::FutureExt as _;

use quorate_macros::boxed;

use crate::identity_providers::error::FederationError;
use quorate_base::env::OsClock;

use super::ber::{ENUMERATED, SEQUENCE, SET, constructed, element, integer, string};
use super::failures::FAILURES_MAX;
use super::{LdapConnector, LdapDirectory, LdapSettings, LdapStream, LdapTransport, Search};
use quorate_registry::ldap_names::normalize_dn;

const BIND: u8 = 0x61;
const SEARCH: u8 = 0x65;
const START_TLS: u8 = 0x78;
const INVALID_CREDENTIALS: u8 = 49;

pub(super) fn done(id: u16, tag: u8, code: u8) -> Vec<u8> {
    let result = constructed(tag, &[element(ENUMERATED, &[code]), string(""), string("reason")]);
    constructed(SEQUENCE, &[integer(id), result])
}

pub(super) fn entry(id: u16, dn: &str) -> Vec<u8> {
    let uid = constructed(SEQUENCE, &[string("uid"), element(SET, &string("ada"))]);
    constructed(SEQUENCE, &[integer(id), constructed(0x64, &[string(dn), element(SEQUENCE, &uid)])])
}

/// The responses at each address of the server. An address without responses hangs.
struct Replay(Vec<Vec<u8>>);

#[boxed]
impl LdapConnector for Replay {
    async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        Ok((0_u16..)
            .take(self.0.len())
            .map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
            .collect())
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn LdapStream>> {
        let responses = self.0[usize::from(address.port())].clone();
        if responses.is_empty() {
            std::future::pending::<()>().await;
        }
        Ok(Box::new(tokio::io::join(Cursor::new(responses), tokio::io::sink())))
    }

    async fn encrypt(&self, stream: Box<dyn LdapStream>) -> io::Result<Box<dyn LdapStream>> {
        Ok(stream)
    }
}

fn directory(responses: &[Vec<u8>]) -> LdapDirectory {
    directory_at(Replay(vec![responses.concat()]))
}

fn directory_at(server: Replay) -> LdapDirectory {
    let search = |filter: &str| Search { base: "dc=x".to_owned(), filter: filter.to_owned() };
    let policies = [("CN=Dev, dc=x", "write"), ("uid=ada,dc=x", "own"), ("cn=ops,dc=x", "admin")];
    let settings = LdapSettings {
        transport: LdapTransport::StartTls,
        lookup: None,
        users: search("(uid=%s)"),
        groups: Some(search("(member=%d)")),
        account: String::new(),
        policies: BTreeMap::from(policies.map(|(dn, name)| (dn.to_owned(), vec![name.to_owned()]))),
    };
    LdapDirectory::new(settings, Arc::new(server), Arc::new(OsClock::new()))
}

/// Returns the responses for a user who is in one group, with the result code of the user's bind.
fn responses(bind: u8) -> Vec<Vec<u8>> {
    vec![
        done(1, START_TLS, 0),
        entry(2, "uid=ada,dc=x"),
        done(2, SEARCH, 0),
        entry(3, "cn=dev,dc=x"),
        done(3, SEARCH, 0),
        done(4, BIND, bind),
    ]
}

#[tokio::test]
async fn user_gets_the_policies_of_the_entry_and_its_groups() {
    let directory = directory(&responses(0));

    let user = directory.authenticate("ada", "secret", &[]).await.unwrap();

    assert_eq!(user.dn, "uid=ada,dc=x");
    assert_eq!(user.policies, ["own", "write"]);
    for password in ["", "\0"] {
        let result = directory.authenticate("ada", password, &[]).await;
        assert!(matches!(result, Err(FederationError::Invalid(_))));
    }
}

#[tokio::test]
async fn unknown_and_ambiguous_users_look_like_wrong_passwords() {
    let unknown = vec![done(1, START_TLS, 0), done(2, SEARCH, 0)];
    let mut ambiguous = responses(0);
    ambiguous.insert(1, entry(2, "uid=ada,ou=other,dc=x"));

    for responses in [responses(INVALID_CREDENTIALS), unknown, ambiguous] {
        let directory = directory(&responses);
        for _ in 0..FAILURES_MAX {
            let result = directory.authenticate("ada", "guess", &[]).await;
            assert!(matches!(result, Err(FederationError::WrongPassword)));
        }
        let result = directory.authenticate("ADA", "guess", &[]).await;
        assert!(matches!(result, Err(FederationError::LockedOut)));
    }
}

#[tokio::test]
async fn a_failed_or_invalid_step_signs_nobody_in() {
    let oversized = vec![SEQUENCE, 0x84, 0x7f, 0xff, 0xff, 0xff];
    for (position, response) in [
        (0, done(1, START_TLS, 2)),
        (1, oversized),
        (4, done(3, SEARCH, 4)),
        (5, done(4, SEARCH, 0)),
        (5, done(3, BIND, 0)),
    ] {
        let mut responses = responses(0);
        responses[position] = response;

        let result = directory(&responses).authenticate("ada", "secret", &[]).await;

        assert!(matches!(result, Err(FederationError::DirectoryUnreachable)), "{position}");
    }
}

#[tokio::test]
async fn hung_and_failing_addresses_are_skipped_and_the_working_one_is_remembered() {
    let mut without_groups = responses(0);
    without_groups[4] = done(3, SEARCH, 52);
    let mut addresses = vec![Vec::new(), done(1, START_TLS, 52), without_groups.concat()];
    addresses.resize(50, responses(0).concat());
    let directory = directory_at(Replay(addresses));

    let first = directory.authenticate("ada", "secret", &[]).await.unwrap();
    let without_waiting = directory.authenticate("ada", "secret", &[]).now_or_never();

    assert_eq!(without_waiting.unwrap().unwrap(), first);
}

#[tokio::test]
async fn a_wrong_password_goes_to_only_one_address() {
    let server = Replay(vec![responses(INVALID_CREDENTIALS).concat(), responses(0).concat()]);

    let result = directory_at(server).authenticate("ada", "guess", &[]).await;

    assert!(matches!(result, Err(FederationError::WrongPassword)));
}

#[tokio::test]
async fn the_health_check_includes_the_group_search() {
    for code in [0, 32] {
        let directory =
            directory(&[done(1, START_TLS, 0), done(2, SEARCH, 0), done(3, SEARCH, code)]);

        directory.check_if_due().await;

        assert_eq!(directory.fault().is_some(), code != 0, "{:?}", directory.fault());
    }
}

#[test]
fn spaces_after_an_escaped_comma_are_significant() {
    assert_eq!(normalize_dn("CN=Doe\\, Jo,  DC=x"), "cn=doe\\2c jo,dc=x");
}
