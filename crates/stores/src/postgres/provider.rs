//! Recognises managed services, so that advice works where the server is hosted.

use tokio_postgres::Row;

struct Provider {
    /// A role that only this service has.
    role: &'static str,
    /// Where settings are changed.
    place: &'static str,
    /// The setting and value that stand for `wal_level = logical`.
    logical: (&'static str, &'static str),
}

pub(super) const RDS: &str = "rds_replication";
pub(super) const NEON: &str = "neon_superuser";
const LOGICAL: (&str, &str) = ("wal_level", "logical");
const PROVIDERS: [Provider; 6] = [
    Provider { role: NEON, place: "Neon project settings", logical: ("Logical Replication", "on") },
    Provider { role: RDS, place: "RDS parameter group", logical: ("rds.logical_replication", "1") },
    Provider {
        role: "alloydbsuperuser",
        place: "AlloyDB database flags",
        logical: ("alloydb.logical_decoding", "on"),
    },
    Provider {
        role: "cloudsqlsuperuser",
        place: "Cloud SQL database flags",
        logical: ("cloudsql.logical_decoding", "on"),
    },
    Provider { role: "azure_pg_admin", place: "Azure server parameters", logical: LOGICAL },
    Provider { role: "supabase_admin", place: "Supabase Postgres config", logical: LOGICAL },
];

pub(super) struct Hosting {
    provider: Option<&'static Provider>,
    pub(super) is_superuser: bool,
}

impl Hosting {
    pub(super) fn of(row: &Row) -> Self {
        let roles: Vec<&str> = row.get("provider_roles");
        let provider = PROVIDERS.iter().find(|provider| roles.contains(&provider.role));
        Self { provider, is_superuser: row.get("is_superuser") }
    }

    pub(super) fn is(&self, role: &str) -> bool {
        self.provider.is_some_and(|provider| provider.role == role)
    }

    /// How to change a setting without `ALTER SYSTEM`.
    pub(super) fn set(&self, name: &str, value: &str) -> String {
        let Some(Provider { place, logical, .. }) = self.provider else {
            return format!("set {name} = {value} in postgresql.conf or your provider's settings");
        };
        let (name, value) = if name == LOGICAL.0 { *logical } else { (name, value) };
        format!("set {name} to {value} in the {place}")
    }
}
