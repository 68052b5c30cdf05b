//! `sendoff roles`: least-privilege database roles.

use sendoff_core::Error;
use sendoff_stores::postgres::{BarrierCommands, PostgresOptions, PostgresStore, Role, Roles};
use serde_json::json;

use crate::arguments::RolesArguments;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::output::Format;
use crate::redact::masked;
use crate::store;

/// Prints the statements, or runs them.
pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &RolesArguments,
    format: Format,
) -> CommandResult {
    let roles = roles(arguments)?;
    let options = PostgresOptions::from_options(&configuration.options())?;
    let statements = roles.grants(&options.schema);
    if arguments.print || !arguments.apply {
        format.answer(&json!({ "sql": statements }), statements.trim_end())?;
        return Ok(Exit::Done);
    }
    let url = store::named(configuration)?;
    if !store::is_postgres(url) {
        return Err(Error::invalid(store::OPERATION, "roles need a postgres:// URL")
            .subject(masked(url))
            .advice("for other stores, use file permissions or the provider's access policies")
            .into());
    }
    PostgresStore::from_options(url, &configuration.options())?.grant(&roles).await?;
    let names: Vec<&str> = roles.names().collect();
    let text = format!("granted: {}", names.join(", "));
    format.answer(&json!({ "granted": names }), &text)?;
    Ok(Exit::Done)
}

/// Returns the named roles, or the usual ones under their default names.
///
/// # Errors
/// If a name is invalid.
fn roles(arguments: &RolesArguments) -> sendoff_core::Result<Roles> {
    let named = [
        (Role::Writer, &arguments.writer),
        (Role::Emitter, &arguments.emitter),
        (Role::Canceller, &arguments.canceller),
        (Role::Acker, &arguments.acker),
        (Role::Coordinator, &arguments.coordinator),
        (Role::Consumer, &arguments.consumer),
        (Role::Relay, &arguments.relay),
        (Role::Host, &arguments.host),
        (Role::Operator, &arguments.operator),
    ];
    let named = named.into_iter().filter_map(|(role, name)| Some((role, name.as_deref()?)));
    let roles =
        named.into_iter().try_fold(Roles::none(), |all, (role, name)| all.with(role, name))?;
    let roles = if roles.is_empty() { Roles::usual()? } else { roles };
    Ok(match arguments.barrier_commands.as_deref() {
        Some("writer") => roles.barrier_commands(BarrierCommands::Writer),
        Some(_) => roles.barrier_commands(BarrierCommands::Coordinator),
        None => roles,
    })
}
