//! `sendoff barrier token`: tokens with which partners acknowledge without an account.

use sendoff_core::Error;
use sendoff_core::barrier::{BarrierId, MemberName};
use sendoff_server::Signer;
use serde_json::json;

use super::{duration, member, open, require_found};
use crate::arguments::TokenArguments;
use crate::configuration::{Configuration, FILE_DEFAULT, settings};
use crate::exit::{CommandResult, Exit};
use crate::output::Format;

const OPERATION: &str = "making callback tokens";

/// Prints a token for each member.
pub(super) async fn run(
    configuration: &Configuration,
    id: &BarrierId,
    arguments: &TokenArguments,
    format: Format,
) -> CommandResult {
    if !id.tenant().is_empty() {
        let what = "callback tokens are only for barriers without a tenant";
        return Err(Error::invalid(OPERATION, what)
            .advice("handle a tenant's callbacks in a script's on_callback")
            .into());
    }
    let lifetime = duration("--expires", &arguments.expires)?;
    let secrets = configuration.secrets(&settings::SERVE_CALLBACK_SECRET)?;
    if secrets.is_empty() {
        return Err(Error::invalid(OPERATION, "there is no callback secret")
            .advice(format!(
                "set SENDOFF_SERVE_CALLBACK_SECRET, or `callback_secret` under [serve] in \
                 {FILE_DEFAULT}, to the server's secret; `sendoff up` keeps its own in the file \
                 callback-secret of its data folder"
            ))
            .into());
    }
    let signer = Signer::new(secrets)?;
    let members: Vec<MemberName> =
        arguments.members.iter().map(|name| member(name)).collect::<Result<_, _>>()?;
    let store = open(configuration).await?;
    let status = require_found(&store, OPERATION, id, store.barriers()?.barrier_status(id).await)?;
    let tokens = signer.tokens(id, &status, &members, lifetime);
    let base =
        configuration.text(&settings::SERVE_PUBLIC_URL).unwrap_or_default().trim_end_matches('/');
    let text: Vec<String> = tokens.iter().map(|token| format!("{base}{}", token.path)).collect();
    format.answer(
        &json!({ "id": id.id(), "epoch": status.epoch, "tokens": tokens }),
        &text.join("\n"),
    )?;
    Ok(Exit::Done)
}
