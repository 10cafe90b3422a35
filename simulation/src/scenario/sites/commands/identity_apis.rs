//! The operator's requests to the IAM and STS APIs and to MinIO's admin API. Their signatures cover
//! the body, which the signer of the product's S3 client does not support.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroU32;

use anyhow::anyhow;
use http::Request;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::error::Unspecified;
use ring::{hmac, pbkdf2};

use quorate_network::client::HttpResponse;
use quorate_network::client::outbound::full_body;
use quorate_network::signature::dates;

use crate::sites::{ACCESS_KEY, Client, REGION, SECRET_KEY};

/// The type byte of MinIO's cheapest encryption, which is PBKDF2 with AES-GCM.
const PBKDF2_SUITE: u8 = 2;
const PBKDF2_ROUNDS: NonZeroU32 = NonZeroU32::MIN.saturating_add(8_191);
const LAST_FRAGMENT: u8 = 0x80;

/// An access key or a session.
#[derive(Clone)]
struct Credential {
    id: String,
    secret: String,
    token: Option<String>,
}

/// A request before it is signed.
struct Unsigned<'a> {
    service: &'a str,
    method: &'a str,
    path: String,
    /// The query, which must be sorted and need no escaping.
    query: &'a str,
    body: Vec<u8>,
}

/// The credentials that the clusters have generated, by the labels that the procedures give them.
#[derive(Default)]
pub(super) struct Keyring(RefCell<BTreeMap<String, Credential>>);

impl Keyring {
    /// Returns the credential with this label. Any other name is an access key ID.
    fn get(&self, name: &str) -> Credential {
        let chosen =
            || Credential { id: name.to_owned(), secret: SECRET_KEY.to_owned(), token: None };
        self.0.borrow().get(name).cloned().unwrap_or_else(chosen)
    }

    /// Sends `iam:ACTION [SIGNER@]LABEL PARAMETERS`, or the same with `sts:`. Spaces separate the
    /// parameters. A new credential gets the label, and `$id` is the ID of the labeled credential.
    pub(super) async fn send_action(
        &self,
        client: &Client,
        (service, action): (&str, &str),
        arguments: &str,
        parameters: &str,
    ) -> anyhow::Result<HttpResponse> {
        let (signer, label) = arguments.split_once('@').unwrap_or((ACCESS_KEY, arguments));
        let body = parameters.replace(' ', "&").replace("$id", &self.get(label).id).into_bytes();
        let query = &format!("Action={action}");
        let request = Unsigned { service, method: "POST", path: "/".to_owned(), query, body };
        let response = request.send(client, self.get(signer)).await?;
        let field = |name: &str| response.elements(name).pop();
        if let Some((id, secret)) = field("AccessKeyId").zip(field("SecretAccessKey")) {
            let credential = Credential { id, secret, token: field("SessionToken") };
            self.0.borrow_mut().insert(label.to_owned(), credential);
        }
        Ok(response)
    }

    /// Sends `mc:OPERATION [SIGNER@]METHOD[?QUERY] [encrypted] BODY`.
    pub(super) async fn send_minio(
        &self,
        client: &Client,
        operation: &str,
        (arguments, query): (&str, &str),
        body: &str,
    ) -> anyhow::Result<HttpResponse> {
        let (signer, method) = arguments.split_once('@').unwrap_or((ACCESS_KEY, arguments));
        let (credential, path) = (self.get(signer), format!("/minio/admin/v3/{operation}"));
        let body = match body.strip_prefix("encrypted ") {
            Some(text) => {
                encrypt(&credential.secret, text).map_err(|_| anyhow!("cannot encrypt {text}"))?
            }
            None => body.as_bytes().to_vec(),
        };
        Unsigned { service: "s3", method, path, query, body }.send(client, credential).await
    }
}

impl Unsigned<'_> {
    async fn send(self, client: &Client, credential: Credential) -> anyhow::Result<HttpResponse> {
        let (Self { service, method, path, query, body }, host) = (self, &client.host);
        let date = format!("{:.15}Z", dates::iso(client.clock.wall()).replace(['-', ':'], ""));
        let (scope, hash) = (format!("{date:.8}/{REGION}/{service}/aws4_request"), sha256(&body));
        let mut headers =
            vec![("host", host), ("x-amz-content-sha256", &hash), ("x-amz-date", &date)];
        headers.extend(credential.token.as_ref().map(|token| ("x-amz-security-token", token)));
        let names = Vec::from_iter(headers.iter().map(|it| it.0)).join(";");
        let lines =
            Vec::from_iter(headers.iter().map(|it| format!("{}:{}", it.0, it.1))).join("\n");
        let canonical = format!("{method}\n{path}\n{query}\n{lines}\n\n{names}\n{hash}");
        let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", sha256(canonical.as_bytes()));
        let secret = format!("AWS4{}", credential.secret).into_bytes();
        let signature = scope.split('/').chain([text.as_str()]).fold(secret, |key, part| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
        });
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope},SignedHeaders={names},Signature={}",
            credential.id,
            hex::encode(signature)
        );
        let mut request = Request::builder()
            .method(method)
            .uri(format!("https://{host}{path}?{query}").trim_end_matches('?'))
            .header("authorization", authorization);
        for (name, value) in headers {
            request = request.header(name, value.as_str());
        }
        client.send(request.body(full_body(body))?).await
    }
}

fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes))
}

/// Encrypts a body of one fragment, in the format that `minio_admin/encryption.rs` describes.
fn encrypt(secret: &str, text: &str) -> Result<Vec<u8>, Unspecified> {
    let (salt, nonce_prefix, mut key) = ([0_u8; 32], [0_u8; 8], [0_u8; 32]);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, PBKDF2_ROUNDS, &salt, secret.as_bytes(), &mut key);
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key)?);
    let seal = |number: u32, associated: Vec<u8>, mut data: Vec<u8>| {
        let nonce = [&nonce_prefix[..], &number.to_le_bytes()[..]].concat();
        let nonce = Nonce::try_assume_unique_for_key(&nonce)?;
        key.seal_in_place_append_tag(nonce, Aad::from(associated), &mut data)?;
        Ok::<_, Unspecified>(data)
    };
    let associated = [vec![LAST_FRAGMENT], seal(0, Vec::new(), Vec::new())?].concat();
    let fragment = seal(1, associated, text.as_bytes().to_vec())?;
    Ok([&salt[..], &[PBKDF2_SUITE][..], &nonce_prefix[..], &fragment[..]].concat())
}
