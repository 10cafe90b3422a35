//! The `quorate role provider` command, which manages an account's OpenID Connect providers.

use clap::Subcommand;

use crate::report::Report;
use crate::table::{Table, format_time};
use quorate_admin::admin_api::{
    CreateProviderRequest, DeleteQuery, Endpoint, ProviderInfo, Query, SetProviderRequest,
    endpoints,
};
use quorate_macros::boxed;

use super::{AccountClient, Force, Resource, printable, render_fields};

#[derive(Subcommand, Debug)]
pub(crate) enum ProviderCommand {
    /// Register a provider, so that trust policies can refer to it
    Add {
        /// Issuer URL, exactly as it appears in the iss claim of tokens
        url: String,
        /// Accept tokens for this audience (repeatable)
        #[arg(long = "client-id", required = true, value_name = "ID")]
        client_ids: Vec<String>,
    },
    /// List the providers
    List,
    /// Show a provider and the roles that trust it
    Info {
        /// Issuer URL or ARN of the provider
        url: String,
    },
    /// Change the audiences that are accepted from a provider
    #[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
    Set {
        /// Issuer URL or ARN of the provider
        url: String,
        /// Accept tokens for this audience (repeatable)
        #[arg(long = "add-client-id", group = "changes", value_name = "ID")]
        add_client_ids: Vec<String>,
        /// Stop accepting tokens for this audience (repeatable)
        #[arg(long = "remove-client-id", group = "changes", value_name = "ID")]
        remove_client_ids: Vec<String>,
    },
    /// Delete a provider
    Delete {
        /// Issuer URL or ARN of the provider
        url: String,
        #[command(flatten)]
        force: Force,
    },
}

/// Runs `quorate role provider`.
#[boxed]
pub(super) async fn run(
    client: &AccountClient<'_>,
    command: ProviderCommand,
) -> anyhow::Result<Report> {
    match command {
        ProviderCommand::Add { url, client_ids } => {
            let request = CreateProviderRequest { url, client_ids };
            client
                .create(
                    endpoints::CREATE_PROVIDER,
                    &request,
                    "quorate role create NAME TRUST_POLICY",
                )
                .await
        }
        ProviderCommand::List => client.list::<ProviderInfo>().await,
        ProviderCommand::Info { url } => client.info::<ProviderInfo>(&url).await,
        ProviderCommand::Set { url, add_client_ids, remove_client_ids } => {
            let request = SetProviderRequest { add_client_ids, remove_client_ids };
            client.change(endpoints::SET_PROVIDER, &url, &request).await
        }
        ProviderCommand::Delete { url, force } => client.delete::<ProviderInfo>(&url, force).await,
    }
}

impl Resource for ProviderInfo {
    const LIST: Endpoint<1, (), Vec<Self>> = endpoints::LIST_PROVIDERS;
    const GET: Endpoint<2, (), Self> = endpoints::GET_PROVIDER;
    const DELETE: Endpoint<2, Query<DeleteQuery>, ()> = endpoints::DELETE_PROVIDER;
    const NOUN: &'static str = "provider";
    const CREATE: &'static str = "quorate role provider add URL --client-id ID";

    fn render(&self) -> String {
        render_fields(&[
            ("Provider", self.url.clone()),
            ("ARN", self.arn.clone()),
            ("Created", format_time(self.created_unix_ms)),
            ("Client IDs", self.client_ids.join(", ")),
            ("Roles", self.roles.join(", ")),
        ])
    }

    fn render_list(all: &[Self]) -> String {
        let mut table = Table::new(&["Provider", "Client IDs", "Roles"]);
        for provider in all {
            let (client_ids, roles) = (provider.client_ids.join(", "), provider.roles.join(", "));
            table.row([printable(&provider.url), printable(&client_ids), printable(&roles)]);
        }
        table.render()
    }
}
