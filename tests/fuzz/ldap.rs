//! Fuzz targets for LDAP responses and search filters.

use std::io::Cursor;

use futures_util::FutureExt as _;

use super::ber::Reader;
use super::connection::{LdapStream, parse_response, read_message};
use super::filter::{Placeholders, encode};
use super::tests::{done, entry};
use quorate_fuzz::Target;

#[test]
fn responses() {
    let corpus = [done(1, 0x61, 49), entry(300, &"cn=a,".repeat(60))];
    Target::binary("LDAP responses", corpus).run(|input| {
        let mut stream: Box<dyn LdapStream> = Box::new(Cursor::new(input.to_vec()));
        match read_message(&mut stream).now_or_never().unwrap() {
            Ok(message) => format!("{:?}", parse_response(&message)),
            Err(error) => error.to_string(),
        }
    });
}

#[test]
fn filters() {
    let corpus = ["(&(objectClass=*)(|(uid=%s)(mail=%s@*))(!(a>=\\2a)))", "(member:dn:1.2:=%d)"];
    let words = ["(", ")", "(&", "(!", "*", "\\", "%s", "%d", ":", "=", "~=", "é"];
    Target::text("LDAP filters", corpus.map(str::to_owned), words).run(|input| {
        let values = Placeholders { username: "*)(a=", dn: "cn=a" };
        let Ok(encoded) = encode(&String::from_utf8_lossy(input), values) else {
            return "invalid".to_owned();
        };
        let mut reader = Reader(&encoded);
        let (tag, _) = reader.any().unwrap();
        assert!(reader.0.is_empty(), "a filter must be exactly one element");
        "valid ".repeat(usize::from(tag & 0x0f) + 1)
    });
}
