//! The exchange of an OpenID Connect token for temporary credentials at an STS endpoint.

use std::sync::Arc;

use http::{Request, header};

use quorate_network::client::encode_component;
use quorate_network::client::outbound::{Outbound, full_body, read_body};
use quorate_network::client::s3::XmlElement;

use super::refresh::{CredentialError, IssuedKey};

/// The maximum size of a response, in bytes.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// The maximum number of characters that an error keeps of the endpoint's text.
const TEXT_CHARS_MAX: usize = 300;

/// An STS endpoint and the role to assume there. MinIO needs no role.
pub(super) struct WebIdentity {
    pub(super) outbound: Arc<dyn Outbound>,
    pub(super) url: String,
    pub(super) role_arn: Option<String>,
}

fn failure(cause: impl ToString) -> CredentialError {
    CredentialError::Sts(cause.to_string())
}

/// Returns whether `text` has the form of a signed JWT. No other file may leave the node.
fn is_jwt(text: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.=".contains(&byte);
    text.starts_with('e') && text.split('.').count() == 3 && text.bytes().all(is_legal)
}

fn issued_key(response: &XmlElement) -> Option<IssuedKey> {
    let result = response.all("AssumeRoleWithWebIdentityResult").next()?;
    let credentials = result.all("Credentials").next()?;
    let text = |name: &str| credentials.text_of(name).map(|text| text.trim().to_owned());
    Some(IssuedKey {
        access_key_id: text("AccessKeyId")?,
        secret_access_key: text("SecretAccessKey")?,
        session_token: text("SessionToken"),
        expiration: text("Expiration"),
    })
}

/// Returns the code and the message of an error response, without `token`.
fn describe_error(response: &XmlElement, token: &str) -> String {
    let error = response.all("Error").next().unwrap_or(response);
    let code = error.text_of("Code").unwrap_or("without credentials");
    let text =
        format!("{code} {}", error.text_of("Message").unwrap_or_default()).replace(token, "***");
    text.trim().chars().filter(|it| !it.is_control()).take(TEXT_CHARS_MAX).collect()
}

impl WebIdentity {
    /// Sends AssumeRoleWithWebIdentity, which needs no signature.
    pub(super) async fn assume_role(&self, token: &str) -> Result<IssuedKey, CredentialError> {
        if !is_jwt(token) {
            return Err(CredentialError::Invalid("the file does not contain a JSON Web Token"));
        }
        let role =
            self.role_arn.as_deref().map(|arn| format!("&RoleArn={}", encode_component(arn)));
        let form = format!(
            "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleSessionName=quorate{}\
             &WebIdentityToken={}",
            role.unwrap_or_default(),
            encode_component(token)
        );
        let request = Request::post(self.url.as_str())
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::CONTENT_LENGTH, form.len())
            .body(full_body(form))
            .map_err(failure)?;
        let (parts, body) = self.outbound.send(request).await.map_err(failure)?.into_parts();
        let body = read_body(body, RESPONSE_BYTES_MAX).await.map_err(failure)?;
        let (status, response) =
            (parts.status.as_u16(), XmlElement::parse(&body).unwrap_or_default());
        issued_key(&response).filter(|_| status == 200).ok_or_else(|| {
            failure(format!("STS responded with {status} {}", describe_error(&response, token)))
        })
    }
}
