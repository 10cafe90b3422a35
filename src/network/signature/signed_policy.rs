//! Verification of the policy signature in a browser form, for Signature Versions 4 and 2 (S3 API
//! reference, "Authenticating requests in browser-based uploads using POST").

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

use super::authenticated::SigningCredential;
use super::credential_scope::{ALGORITHM, S3_SERVICE, Scope};
use super::error::{AuthCode, AuthError};
use super::lookup::{KeyLookup, TOKEN_NAME};
use super::verify::Authenticator;

impl Authenticator {
    /// Verifies the signature of `policy`, the raw value of the form's policy field, and returns
    /// the credential that signed it. `field` looks up the other form fields by lower-case name.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if a field is missing or malformed, and `InvalidAccessKeyId` or
    /// `SignatureDoesNotMatch` if verification fails.
    pub fn authenticate_policy<'a, L: KeyLookup>(
        &self,
        policy: &str,
        field: impl Fn(&str) -> Option<&'a str>,
        find: L,
    ) -> Result<Arc<L::Credential>, AuthError> {
        let token = field(TOKEN_NAME).filter(|token| !token.is_empty());
        let required_field =
            |name: &str| field(&name.to_ascii_lowercase()).ok_or_else(|| missing(name));
        let find_credential = |id: &str| find.find(id, token);
        if field("x-amz-algorithm").is_none() && field("x-amz-signature").is_none() {
            let credential = find_credential(required_field("AWSAccessKeyId")?)?;
            return match verify_version_2(&*credential, policy, required_field("Signature")?) {
                true => Ok(credential),
                false => Err(mismatch(&*credential, policy)),
            };
        }
        let algorithm = required_field("X-Amz-Algorithm")?;
        if algorithm != ALGORITHM {
            let message = "X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\"";
            return Err(AuthError::argument("X-Amz-Algorithm", algorithm, message));
        }
        let credential_field = required_field("X-Amz-Credential")?;
        let scope = Scope::parse(credential_field, S3_SERVICE).ok_or_else(|| {
            let message = "The Credential is mal-formed; expecting \
                           \"<AKID>/YYYYMMDD/REGION/s3/aws4_request\".";
            AuthError::argument("X-Amz-Credential", credential_field, message)
        })?;
        self.expect_region(&scope, AuthCode::AuthorizationQueryParametersError)?;
        let date = required_field("X-Amz-Date")?;
        if !date.starts_with(scope.day) {
            let message = "Invalid credential date. Date is not the same as X-Amz-Date.";
            return Err(AuthError::argument("X-Amz-Date", date, message));
        }
        let credential = find_credential(scope.access_key_id)?;
        let key = self.keys.key(&*credential, scope.day, scope.region);
        if !key.verifies(policy, required_field("X-Amz-Signature")?) {
            return Err(mismatch(&*credential, policy));
        }
        self.keys.insert(&*credential, scope.day, scope.region, &key);
        Ok(credential)
    }
}

fn verify_version_2(credential: &impl SigningCredential, policy: &str, signature: &str) -> bool {
    let secret = credential.secret_access_key().as_bytes();
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret);
    let tag = STANDARD.decode(signature.trim()).unwrap_or_default();
    hmac::verify(&key, policy.as_bytes(), &tag).is_ok()
}

fn missing(name: &str) -> AuthError {
    let message = format!(
        "Bucket POST must contain a field named '{name}'. If it is specified, please check the \
         order of the fields."
    );
    AuthError::argument(name, "", message)
}

fn mismatch(credential: &impl SigningCredential, policy: &str) -> AuthError {
    AuthError::new(AuthCode::SignatureDoesNotMatch)
        .detail("AWSAccessKeyId", credential.access_key_id())
        .detail("StringToSign", policy)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::Authenticator;
    use crate::signature::aws_examples_tests::find;

    /// The example policy from the S3 API reference. Its signature follows.
    const POLICY: &str = "eyAiZXhwaXJhdGlvbiI6ICIyMDE1LTEyLTMwVDEyOjAwOjAwLjAwMFoiLA0KICAiY29uZGl0aW9ucyI6IFsNCiAgICB7ImJ1Y2tldCI6ICJzaWd2NGV4YW1wbGVidWNrZXQifSwNCiAgICBbInN0YXJ0cy13aXRoIiwgIiRrZXkiLCAidXNlci91c2VyMS8iXSwNCiAgICB7ImFjbCI6ICJwdWJsaWMtcmVhZCJ9LA0KICAgIHsic3VjY2Vzc19hY3Rpb25fcmVkaXJlY3QiOiAiaHR0cDovL3NpZ3Y0ZXhhbXBsZWJ1Y2tldC5zMy5hbWF6b25hd3MuY29tL3N1Y2Nlc3NmdWxfdXBsb2FkLmh0bWwifSwNCiAgICBbInN0YXJ0cy13aXRoIiwgIiRDb250ZW50LVR5cGUiLCAiaW1hZ2UvIl0sDQogICAgeyJ4LWFtei1tZXRhLXV1aWQiOiAiMTQzNjUxMjM2NTEyNzQifSwNCiAgICB7IngtYW16LXNlcnZlci1zaWRlLWVuY3J5cHRpb24iOiAiQUVTMjU2In0sDQogICAgWyJzdGFydHMtd2l0aCIsICIkeC1hbXotbWV0YS10YWciLCAiIl0sDQoNCiAgICB7IngtYW16LWNyZWRlbnRpYWwiOiAiQUtJQUlPU0ZPRE5ON0VYQU1QTEUvMjAxNTEyMjkvdXMtZWFzdC0xL3MzL2F3czRfcmVxdWVzdCJ9LA0KICAgIHsieC1hbXotYWxnb3JpdGhtIjogIkFXUzQtSE1BQy1TSEEyNTYifSwNCiAgICB7IngtYW16LWRhdGUiOiAiMjAxNTEyMjlUMDAwMDAwWiIgfQ0KICBdDQp9";
    const SIGNATURE: &str = "8afdbf4008c03f22c2cd3cdb72e4afbb1f6a588f3255ac628749a66d7f09699e";

    fn check(changes: &[(&str, Option<&str>)]) -> Result<(), &'static str> {
        let mut fields = BTreeMap::from([
            ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
            ("x-amz-credential", "AKIAIOSFODNN7EXAMPLE/20151229/us-east-1/s3/aws4_request"),
            ("x-amz-date", "20151229T000000Z"),
            ("x-amz-signature", SIGNATURE),
        ]);
        for (name, value) in changes {
            match value {
                Some(value) => fields.insert(name, value),
                None => fields.remove(name),
            };
        }
        let field = |name: &str| fields.get(name).copied();
        let authenticator = Authenticator::new(Some("us-east-1"));
        let signer = authenticator.authenticate_policy(POLICY, field, find);
        signer.map(drop).map_err(|error| error.code.text())
    }

    #[test]
    fn the_aws_example_policy_is_verified() {
        assert_eq!(check(&[]), Ok(()));
    }

    #[test]
    fn each_failure_returns_the_aws_error_code() {
        let other = "AKIAIOSFODNN7EXAMPLE/20151229/eu-west-1/s3/aws4_request";
        for (name, value, code) in [
            ("x-amz-signature", Some("00"), "SignatureDoesNotMatch"),
            ("x-amz-signature", None, "InvalidArgument"),
            ("x-amz-algorithm", Some("AWS4-ECDSA-P256-SHA256"), "InvalidArgument"),
            ("x-amz-credential", Some("AKIA"), "InvalidArgument"),
            ("x-amz-credential", Some(other), "AuthorizationQueryParametersError"),
            ("x-amz-date", Some("20151230T000000Z"), "InvalidArgument"),
            ("x-amz-security-token", Some("t"), "InvalidToken"),
        ] {
            assert_eq!(check(&[(name, value)]), Err(code), "{name} {value:?}");
        }
    }
}
