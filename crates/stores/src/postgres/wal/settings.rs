//! Checks the server's settings and the role, with advice that works where the server is hosted.

use sendoff_core::store::Finding;
use tokio_postgres::Row;

use crate::postgres::provider::{Hosting, NEON, RDS};
use crate::postgres::sql::wal::Change;

const CHECK: &str = "wal-settings";

fn needs_setting(facts: &Row, found: impl Into<String>, name: &str, value: &str) -> Finding {
    let hosting = Hosting::of(facts);
    if hosting.is_superuser {
        return needs(CHECK, found, &Change::Setting(name, value));
    }
    Finding::failure(CHECK, found, hosting.set(name, value) + ", then restart the server")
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
    } else if Hosting::of(facts).is(NEON) {
        let found =
            "if no relay runs for about 40 hours, Neon drops the slot and messages are lost";
        Finding::warning(CHECK, found, "keep a relay running, and alert when none is")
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
    let (hosting, found) = (Hosting::of(facts), format!("{role} may not replicate"));
    if hosting.is(NEON) {
        Finding::failure("wal-role", found, "use a role created in Neon's console, CLI or API")
    } else if hosting.is(RDS) {
        needs("wal-role", found, &Change::Membership { role, group: RDS })
    } else {
        needs("wal-role", found, &Change::Replication { role })
    }
}

pub(super) fn needs(check: &'static str, found: impl Into<String>, change: &Change<'_>) -> Finding {
    let restart =
        if matches!(change, Change::Setting(..)) { ", then restart PostgreSQL" } else { "" };
    Finding::failure(
        check,
        found,
        format!("have an administrator run this{restart}: {}", change.sql()),
    )
}
