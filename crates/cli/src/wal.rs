//! Opens and checks the WAL store that the configuration describes.

use sendoff_core::Error;
use sendoff_core::store::doctor::{Doctor, Finding, Limits};
use sendoff_formats::debezium::check_placeholders;
use sendoff_stores::postgres::{PostgresStore, WalOptions, WalStore};

use crate::configuration::{Configuration, settings};
use crate::redact::masked;
use crate::{layout, store};

pub(crate) fn open(configuration: &Configuration) -> Result<WalStore, Error> {
    let url = store::named(configuration)?;
    if !store::is_postgres(url) {
        return Err(Error::invalid(store::OPERATION, "WAL mode needs a postgres:// URL")
            .subject(masked(url)));
    }
    let layout = configuration.named_layout()?;
    let given = configuration.options();
    let text = |setting| given.text(setting).unwrap_or_default().to_owned();
    let mut options = WalOptions::default();
    options.slot = text(&settings::WAL_SLOT);
    options.publication = text(&settings::WAL_PUBLICATION);
    options.spill_bytes = given.bytes(&settings::WAL_SPILL_BYTES)? as u64;
    let prefix = configuration.text(&settings::WAL_PREFIX);
    options.prefix = prefix.filter(|prefix| *prefix != "none").map(str::to_owned);
    options.ignores_messages = prefix == Some("none");
    let tables = text(&settings::WAL_TABLES);
    options.tables = tables.split_terminator(',').map(|it| it.trim().to_owned()).collect();
    options.skips_children = text(&settings::WAL_CHILD_TABLES) == "skip";
    for setting in [
        settings::WAL_SLOT,
        settings::WAL_PUBLICATION,
        settings::WAL_TABLES,
        settings::LAYOUT_TABLE,
    ] {
        check_placeholders(given.text(&setting).unwrap_or_default())
            .map_err(|why| Error::invalid(store::OPERATION, format!("{}: {why}", setting.key)))?;
    }
    let outbox = outbox(configuration)?;
    let Some(layout) = layout else {
        if options.prefix.is_some() {
            return Err(Error::invalid(store::OPERATION, "wal.prefix needs a layout")
                .advice("pass --layout, or unset wal.prefix and call sendoff.emit"));
        }
        return WalStore::without_layout(outbox, options);
    };
    WalStore::new(outbox, &layout, layout::rows(configuration, &layout)?, options)
}

pub(crate) fn outbox(configuration: &Configuration) -> Result<PostgresStore, Error> {
    let outbox =
        PostgresStore::from_options(store::named(configuration)?, &configuration.options())?;
    Ok(store::context(false).key_source.into_iter().fold(outbox, PostgresStore::with_key_source))
}

/// Adds to `doctor`'s findings: the setup in WAL mode, and the slots' lag beside an external table.
pub(crate) async fn examine(
    configuration: &Configuration,
    limits: &Limits,
    findings: &mut Vec<Finding>,
) -> sendoff_core::Result<()> {
    if configuration.layout()?.is_some() {
        let slots = store::slots_beside_table(configuration).await;
        findings.extend(slots.iter().map(|slot| slot.finding(limits)));
    }
    if findings.iter().any(|finding| finding.check == "wal-slot") {
        findings.extend(store::unread_emit_slot(configuration).await);
    }
    if !configuration.is_wal() {
        return Ok(());
    }
    for finding in open(configuration)?.examine(limits).await {
        if !findings
            .iter()
            .any(|known| (known.check, known.grade) == (finding.check, finding.grade))
        {
            findings.push(finding);
        }
    }
    Ok(())
}
