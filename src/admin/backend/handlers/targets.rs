//! The handlers for targets. No response contains a secret.

use std::net::IpAddr;
use std::sync::Arc;

use quorate_registry::backup::TargetRole;
use quorate_registry::identities::Secret;
use quorate_registry::settings::policy::AccountNumber;
use quorate_registry::{
    ALLOW_ACCOUNT_PREFIX, ConnectionSettings, RemoteBucket, Target, TargetError, TargetUrl,
};

use super::identity::find_account;
use crate::admin_api::{
    AdminError, ApiResult, DeleteQuery, ErrorKind, TargetInfo, TargetRequest, TargetTest, endpoints,
};
use crate::backend::AdminBackend;
use crate::backend::dispatch::{Call, Routes};

/// The region for which requests to an S3 target are signed by default.
const DEFAULT_REGION: &str = "us-east-1";

impl TargetRequest {
    fn parsed_url(&self) -> Result<Option<TargetUrl>, TargetError> {
        let url = self.url.as_deref().map(str::parse::<TargetUrl>).transpose();
        url.map_err(|error| TargetError::Invalid(error.to_string()))
    }

    /// Applies the fields that are set, other than the connection settings.
    fn apply_destination(&self, target: &mut Target) -> Result<(), TargetError> {
        let invalid = |problem: &str| Err(TargetError::Invalid(problem.to_owned()));
        if self.name.as_ref().is_some_and(|name| *name != target.name) {
            return invalid("a target cannot be renamed, because bucket configurations name it");
        }
        if let Some(url) = self.parsed_url()? {
            target.url = url;
        }
        if let (None, Some(bucket)) = (&target.s3, &self.bucket) {
            let (bucket, region) = (bucket.clone(), DEFAULT_REGION.to_owned());
            let (access_key_id, secret_access_key) = (String::new(), Secret(String::new()));
            target.s3 = Some(RemoteBucket { bucket, region, access_key_id, secret_access_key });
        }
        let remote_fields =
            [&self.bucket, &self.region, &self.access_key_id, &self.secret_access_key];
        let has_event_fields =
            self.format.is_some() || self.backlog_limit.is_some() || self.overflow.is_some();
        match &mut target.s3 {
            Some(_) if has_event_fields => {
                return invalid("an S3 target has no format, backlog limit or overflow policy");
            }
            Some(RemoteBucket { bucket, region, access_key_id, secret_access_key }) => {
                let fields = [bucket, region, access_key_id, &mut secret_access_key.0];
                for (field, value) in fields.into_iter().zip(remote_fields) {
                    value.iter().for_each(|value| field.clone_from(value));
                }
            }
            None if remote_fields.iter().any(|field| field.is_some()) => {
                return invalid(
                    "a region and access keys apply only to an S3 target; set a bucket",
                );
            }
            None => {}
        }
        let present = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        if let Some(token) = &self.auth_token {
            target.auth_token = present(token).map(Secret);
        }
        if let Some(pem) = &self.ca_pem {
            target.ca_pem = present(pem);
        }
        if let Some(allow) = &self.allow {
            target.allow.clone_from(allow);
            target.owners.clear();
        }
        target.format = self.format.unwrap_or(target.format);
        target.backlog_limit = self.backlog_limit.unwrap_or(target.backlog_limit);
        target.overflow = self.overflow.unwrap_or(target.overflow);
        Ok(())
    }
}

/// Applies a field of a request to an optional setting, which an empty string removes.
fn assign<T>(
    setting: &mut Option<T>,
    field: Option<&str>,
    parse: impl FnOnce(&str) -> Result<T, TargetError>,
) -> Result<(), TargetError> {
    if let Some(text) = field {
        *setting = Some(text).filter(|text| !text.is_empty()).map(parse).transpose()?;
    }
    Ok(())
}

/// Rejects an STS endpoint whose tokens and secret keys would cross the network as plaintext.
fn require_confidential_sts(settings: &ConnectionSettings) -> Result<(), TargetError> {
    let Some(url) = settings.sts_url.as_ref().filter(|url| !url.is_encrypted()) else {
        return Ok(());
    };
    let is_loopback = url.servers().iter().all(|(host, _)| {
        host == "localhost"
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
    });
    let problem = "the STS URL must use https, or be a loopback address without a proxy";
    if is_loopback && settings.proxy.is_none() {
        Ok(())
    } else {
        Err(TargetError::Invalid(problem.to_owned()))
    }
}

impl TargetRequest {
    /// Applies the fields that are set. The registry validates the result.
    ///
    /// # Errors
    /// Returns [`TargetError::Invalid`] if a field is invalid or does not fit the kind of target.
    pub fn apply(&self, target: &mut Target) -> Result<(), TargetError> {
        self.remove_replaced_credentials(target);
        self.apply_destination(target)?;
        let url = |text: &str, name: &str| {
            let problem = format!("the {name} is not a valid HTTP URL");
            text.parse::<TargetUrl>().map_err(|_| TargetError::Invalid(problem))
        };
        let settings = &mut target.connection;
        assign(&mut settings.proxy, self.proxy.as_deref(), |it| url(it, "proxy"))?;
        assign(&mut settings.sts_url, self.sts_url.as_deref(), |it| url(it, "STS URL"))?;
        assign(&mut settings.session_token, self.session_token.as_deref(), |it| {
            Ok(Secret(it.to_owned()))
        })?;
        for (setting, field) in [
            (&mut settings.credentials_file, &self.credentials_file),
            (&mut settings.profile, &self.profile),
            (&mut settings.web_identity_token_file, &self.web_identity_token_file),
            (&mut settings.role_arn, &self.role_arn),
        ] {
            assign(setting, field.as_deref(), |it| Ok(it.to_owned()))?;
        }
        settings.read_only = self.read_only.unwrap_or(settings.read_only);
        settings.disabled = self.disabled.unwrap_or(settings.disabled);
        let role = self.restores.map(TargetRole::Restore);
        settings.role = role.or(self.archived_at.map(TargetRole::PastArchive)).or(settings.role);
        require_confidential_sts(settings)
    }

    /// Removes the settings of the other sources of credentials, if the request names a source.
    fn remove_replaced_credentials(&self, target: &mut Target) {
        let sources =
            [&self.secret_access_key, &self.credentials_file, &self.web_identity_token_file];
        let [has_key, has_file, has_token] =
            sources.map(|field| field.as_ref().is_some_and(|text| !text.is_empty()));
        if !(has_key || has_file || has_token) {
            return;
        }
        if let Some(remote) = target.s3.as_mut().filter(|_| !has_key) {
            remote.access_key_id.clear();
            remote.secret_access_key.0.clear();
        }
        let settings = &mut target.connection;
        settings.session_token = None;
        if !has_file {
            (settings.credentials_file, settings.profile) = (None, None);
        }
        if !has_token {
            (settings.web_identity_token_file, settings.role_arn, settings.sts_url) =
                (None, None, None);
        }
    }
}

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::LIST_TARGETS, list)
        .serve(endpoints::ADD_TARGET, add)
        .serve(endpoints::GET_TARGET, show)
        .serve(endpoints::SET_TARGET, change)
        .serve(endpoints::REMOVE_TARGET, remove)
        .serve(endpoints::TEST_TARGET, test)
}

/// Returns the request, with each account in its allow list replaced by the account's number.
fn parse(
    control: &AdminBackend,
    input: ApiResult<TargetRequest>,
) -> Result<TargetRequest, AdminError> {
    let mut request = input?;
    let (registry, _) = control.identity_registry()?;
    for entry in request.allow.iter_mut().flatten() {
        if let Some(account) = entry.strip_prefix(ALLOW_ACCOUNT_PREFIX) {
            let number = AccountNumber::of(&find_account(&registry, account)?.0);
            *entry = format!("{ALLOW_ACCOUNT_PREFIX}{number}");
        }
    }
    Ok(request)
}

fn find(control: &AdminBackend, name: &str) -> Result<Arc<Target>, AdminError> {
    let (registry, _) = control.identity_registry()?;
    let missing = || control.target_error(TargetError::NoSuchTarget(name.to_owned()));
    registry.target(name).ok_or_else(missing)
}

async fn describe(control: &AdminBackend, target: Arc<Target>) -> ApiResult<TargetInfo> {
    let report = control.describe_targets(std::slice::from_ref(&target)).await?.pop();
    report.ok_or_else(|| AdminError::new(ErrorKind::Internal, "the report is empty"))
}

async fn list(Call { control, .. }: Call) -> ApiResult<Vec<TargetInfo>> {
    let targets = control.identity_registry()?.0.targets();
    control.describe_targets(&targets).await
}

async fn add(Call { control, input, .. }: Call<0, TargetRequest>) -> ApiResult<TargetInfo> {
    let request = parse(&control, input)?;
    let failed = |error| control.target_error(error);
    let (Some(name), Some(url)) = (&request.name, request.parsed_url().map_err(failed)?) else {
        return Err(AdminError::new(ErrorKind::Invalid, "a new target needs a name and a URL"));
    };
    let mut target = Target::new(name, url);
    request.apply(&mut target).map_err(failed)?;
    let (registry, _) = control.identity_registry()?;
    let target = registry.add_target(target).await.map_err(failed)?;
    describe(&control, Arc::new(target)).await
}

async fn show(Call { control, path: [name], .. }: Call<1>) -> ApiResult<TargetInfo> {
    describe(&control, find(&control, &name)?).await
}

async fn change(
    Call { control, path: [name], input }: Call<1, TargetRequest>,
) -> ApiResult<TargetInfo> {
    let request = parse(&control, input)?;
    let (registry, _) = control.identity_registry()?;
    let edit = |target: &mut Target| {
        request.apply(target)?;
        if request.allow.is_some() {
            registry.resolve_for_operator(target);
        }
        Ok(())
    };
    let changed = Box::pin(registry.update_target(&name, edit)).await;
    describe(&control, Arc::new(changed.map_err(|error| control.target_error(error))?)).await
}

async fn test(Call { control, path: [name], .. }: Call<1>) -> ApiResult<TargetTest> {
    let target = control.identity_registry()?.0.connected_target(find(&control, &name)?);
    control.test_target(&target).await
}

async fn remove(Call { control, path: [name], input }: Call<1, DeleteQuery>) -> ApiResult<()> {
    control.remove_target(&name, input?).await
}
