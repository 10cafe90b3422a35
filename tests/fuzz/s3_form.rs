//! Fuzz targets for browser-based POST uploads and their policies.

use bytes::Bytes;

use super::multipart::{Decoder, Step};
use super::policy::Policy;
use quorate_fuzz::Target;

const FORMS: [&str; 3] = [
    "--xx\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\na/${filename}\r\n--xx\r\n\
     Content-Disposition: form-data; name=\"file\"; filename=\"a;\\\"b\\\"\"\r\nContent-Type: \
     text/plain\r\n\r\nbytes\r\n\r\n--xx--\r\n",
    "before\r\n--xx \r\ncontent-disposition:form-data;name=a\r\n\r\n\r\n--xx--after",
    "--xx\nContent-Disposition: form-data; name=\"a\"\n\nb\n--xx--",
];

const DICTIONARY: [&str; 14] = [
    "\r\n",
    "\r",
    "\n",
    "--xx",
    "\r\n--xx",
    "\r\n--x",
    "--",
    "name=",
    "filename=\"",
    "\"",
    "\\",
    ";",
    ": ",
    "é",
];

/// Decodes the parts of a form that arrives in pieces of `size` bytes.
fn decode(input: &[u8], size: usize) -> Result<Vec<(String, Vec<u8>)>, String> {
    let mut decoder = Decoder::new("multipart/form-data; boundary=xx").unwrap();
    let mut parts = Vec::new();
    for piece in input.chunks(size) {
        let mut piece = Bytes::copy_from_slice(piece);
        loop {
            match decoder.step(&mut piece) {
                Ok(Step::Part(headers)) => parts.push((headers.name, Vec::new())),
                Ok(Step::Data(data)) => parts.last_mut().unwrap().1.extend_from_slice(&data),
                Ok(Step::NeedInput) => break,
                Ok(Step::Done) => return Ok(parts),
                Err(error) => return Err(error.code.text().to_owned()),
            }
        }
        assert!(piece.is_empty(), "the decoder must consume its input before requesting more");
    }
    Err("truncated".to_owned())
}

/// Fuzzes forms, decoding each input both at once and byte by byte.
pub(in crate::s3) fn forms() {
    Target::text("forms", FORMS.map(str::to_owned), DICTIONARY).run(|input| {
        let one_shot = decode(input, input.len().max(1));
        assert_eq!(one_shot, decode(input, 1));
        one_shot.map_or_else(|error| error, |parts| format!("{} parts", parts.len().min(4)))
    });
}

const POLICIES: [&str; 2] = [
    "{\"expiration\": \"2015-12-30T12:00:00.000Z\", \"conditions\": [{\"bucket\": \"b\"}, \
     [\"starts-with\", \"$key\", \"user/\"], [\"content-length-range\", 0, \"10\"]]}",
    "{\"conditions\": [{\"acl\": \"private\"}], \"expiration\": \"2007-12-01T12:00:00Z\"}",
];

/// Fuzzes policies, both raw and base64-encoded as in a form.
pub(in crate::s3) fn policies() {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    let words = ["{", "}", "[", "]", ",", "\"", "$", "eq", "null", "-1", "1e999", "\\u0000", "Z"];
    Target::text("policies", POLICIES.map(str::to_owned), words).run(|input| {
        let outcome = |text: &str| match Policy::parse(text) {
            Ok(policy) => {
                policy.check(0, "b", &std::collections::BTreeMap::new()).is_ok().to_string()
            }
            Err(error) => error.code.text().to_owned(),
        };
        outcome(&String::from_utf8_lossy(input)) + &outcome(&STANDARD.encode(input))
    });
}
