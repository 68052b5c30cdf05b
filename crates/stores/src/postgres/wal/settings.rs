//! Checks the server's settings and the role, with advice that works where the server is hosted.

use sendoff_core::store::Finding;
use tokio_postgres::Row;

use crate::postgres::sql::wal::Change;

const CHECK: &str = "wal-settings";

/// A managed service, which allows no `ALTER SYSTEM`.
struct Provider {
    /// A role that only this service has.
    role: &'static str,
    /// Where settings are changed.
    place: &'static str,
    /// The setting and value that stand for `wal_level = logical`.
    logical: (&'static str, &'static str),
}

const RDS: &str = "rds_replication";
const PROVIDERS: [Provider; 4] = [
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
    Provider {
        role: "azure_pg_admin",
        place: "Azure server parameters",
        logical: ("wal_level", "logical"),
    },
];

fn provider(facts: &Row) -> Option<&'static Provider> {
    let roles: Vec<&str> = facts.get("provider_roles");
    PROVIDERS.iter().find(|provider| roles.contains(&provider.role))
}

fn needs_setting(facts: &Row, found: impl Into<String>, name: &str, value: &str) -> Finding {
    let Some(Provider { place, logical, .. }) = provider(facts) else {
        return needs(CHECK, found, &Change::Setting(name, value));
    };
    let (name, value) = if name == "wal_level" { *logical } else { (name, value) };
    let next = format!("set {name} to {value} in the {place}, then restart the instance");
    Finding::failure(CHECK, found, next)
}

pub(super) fn server(facts: &Row, spill_bytes: u64) -> Finding {
    let is = |name: &str| facts.get::<_, bool>(name);
    let (level, slots): (&str, i64) = (facts.get("wal_level"), facts.get("slots"));
    if level != "logical" {
        needs_setting(facts, format!("wal_level is {level}"), "wal_level", "logical")
    } else if !is("has_senders") {
        needs_setting(facts, "max_wal_senders is 0", "max_wal_senders", "10")
    } else if !is("has_slot") && slots >= facts.get::<_, i64>("slots_max") {
        let more = (slots + 10).to_string();
        needs_setting(facts, "no replication slot is free", "max_replication_slots", &more)
    } else if is("any_standby") {
        let found = "synchronous_standby_names has *, so commits could wait for the relay and hang";
        Finding::warning(CHECK, found, "list the standbys by name")
    } else if u64::try_from(facts.get::<_, i64>("keep_bytes")).is_ok_and(|keep| keep <= spill_bytes)
    {
        let found = "in an outage, the slot would be invalidated before messages spill";
        Finding::warning(CHECK, found, "set wal.spill_bytes well below max_slot_wal_keep_size")
    } else if let Some(idle) = facts.get::<_, Option<&str>>("idle_timeout") {
        let found =
            format!("if no relay runs for {idle}, the slot is invalidated and messages are lost");
        let next =
            "set idle_replication_slot_timeout to 0, and limit WAL with max_slot_wal_keep_size";
        Finding::warning(CHECK, found, next)
    } else if is("outruns") {
        let found = "the relay can publish transactions that no standby has received";
        let next = "list the standbys' slots in synchronized_standby_slots; \
                    publishing then stops while one of them is down";
        Finding::warning(CHECK, found, next)
    } else {
        Finding::ok(CHECK, "wal_level is logical")
    }
}

pub(super) fn role(facts: &Row) -> Finding {
    let role: &str = facts.get("role");
    if facts.get("replicates") {
        return Finding::ok("wal-role", format!("{role} may replicate"));
    }
    let change = match provider(facts) {
        Some(provider) if provider.role == RDS => Change::Membership { role, group: RDS },
        _ => Change::Replication { role },
    };
    needs("wal-role", format!("{role} may not replicate"), &change)
}

pub(super) fn needs(check: &'static str, found: impl Into<String>, change: &Change<'_>) -> Finding {
    let restart =
        if matches!(change, Change::Setting(..)) { ", then restart PostgreSQL" } else { "" };
    Finding::failure(check, found, format!("run as an administrator{restart}: {}", change.sql()))
}
