//! `sendoff migrate`: brings a store's schema up to this program's version.

use sendoff_core::Error;
use sendoff_stores::{Layout, store_drivers};
use serde_json::json;

use crate::arguments::MigrateArguments;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::layout::Table;
use crate::output::Format;
use crate::store::{self, Store};

/// Migrates the store. It is idempotent and safe to run concurrently.
pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &MigrateArguments,
    format: Format,
) -> CommandResult {
    if arguments.print {
        return print(configuration, arguments.from.unwrap_or(0), format);
    }
    if let Some(layout) = configuration.layout()? {
        return of_layout(configuration, (layout, arguments.down), format).await;
    }
    if arguments.down {
        let what = "only an external table can be dropped";
        return Err(Error::invalid("migrating", what).advice("name it with --layout").into());
    }
    let store = Store::open(configuration, true)?;
    // If both fail, the migration says more, as when the version table is an application's own.
    let before = store.admin().schema().await;
    let after = store.admin().migrate().await?;
    let before = before?;
    let text = if before.version == after.version && before.missing.is_empty() {
        format!("{}: the schema is at version {} already", store.shown, after.version)
    } else {
        format!("{}: migrated from version {} to {}", store.shown, before.version, after.version)
    };
    format.answer(
        &json!({
            "store": store.shown,
            "from": before.version,
            "version": after.version,
            "needed": after.needed,
            "state": after.state,
        }),
        &text,
    )?;
    Ok(Exit::Done)
}

/// Prints the SQL of the versions after `from`. Only the scheme of the store's URL is used.
fn print(configuration: &Configuration, from: u32, format: Format) -> CommandResult {
    if configuration.layout()?.is_some() {
        let error = Error::invalid("migrating", "--print does not support external tables");
        return Err(error.advice("add --layout none to print Sendoff's own schema").into());
    }
    let url = store::named(configuration)?;
    store::check_flags(configuration, url)?;
    let migrations = store_drivers().driver(url)?.migration_sql(&configuration.options(), from)?;
    let version = (from..).zip(&migrations).last().map_or(from, |(previous, _)| previous + 1);
    let sql = migrations.concat();
    let current = format!("-- Version {from} is the latest version of Sendoff's schema.");
    let text = if sql.is_empty() { &current } else { &sql };
    format.answer(&json!({ "from": from, "version": version, "sql": sql }), text)?;
    Ok(Exit::Done)
}

/// Creates or drops a layout's table.
async fn of_layout(
    configuration: &Configuration,
    (layout, down): (Layout, bool),
    format: Format,
) -> CommandResult {
    let table = Table::open(configuration, layout, !down)?;
    if down {
        table.backend.drop_table().await?;
    } else {
        table.backend.create_table().await?;
    }
    let (name, done) = (table.layout.name(), if down { "removed" } else { "there" });
    let text = format!(
        "{}: the {name} table {}",
        table.shown,
        if down { "was dropped" } else { "exists" }
    );
    format.answer(
        &json!({ "store": table.shown, "layout": name, "table": table.layout.table(), "state": done }),
        &text,
    )?;
    Ok(Exit::Done)
}
