//! Sets up the admin API and console from the settings.

mod table;

use std::sync::Arc;

use sendoff_core::Result;
use sendoff_core::backend::{Options, Setting, Store};
use sendoff_server::Admin;

use crate::configuration::{Configuration, named_tokens, settings};
use crate::layout::Table;

pub(crate) fn of_store(configuration: &Configuration, store: &Store) -> Result<Admin> {
    let admin = with_access(Admin::new(store), &configuration.options())?;
    Ok(if matches!(configuration.row_locks(), Ok(Some(_))) { admin.row_locks() } else { admin })
}

pub(crate) fn of_table(configuration: &Configuration, table: &Table) -> Result<Admin> {
    let rows = Arc::new(table::TableOutbox(table.backend.clone()));
    let admin = Admin::external_table(table.backend.clone(), rows).checks(table.backend.clone());
    with_access(admin, &configuration.options())
}

/// Applies the `[admin]` settings.
pub(crate) fn with_access(mut admin: Admin, options: &Options) -> Result<Admin> {
    let tokens = |setting: &Setting| match options.text(setting) {
        Some(_) => options.parse(setting, named_tokens),
        None => Ok(Vec::new()),
    };
    for (name, token) in tokens(&settings::ADMIN_OPERATOR_TOKENS)? {
        admin = admin.operator_token(name, token);
    }
    for (name, token) in tokens(&settings::ADMIN_READ_TOKENS)? {
        admin = admin.read_token(name, token);
    }
    let shows_bodies = options.text(&settings::ADMIN_BODIES) == Some("operators");
    Ok(if shows_bodies { admin.show_bodies() } else { admin })
}
