//! The queries that tell which database a connection reaches.
//!
//! Applications run them through their own drivers, so they avoid every character that can start a placeholder.

use sendoff_core::store::delivery::LocationQuery;

use crate::sql::dialect::Dialect;

/// A restored copy has the same system identifier as its original, but another start time.
const POSTGRES: &str = "SELECT concat(
    CASE WHEN NOT pg_is_in_recovery() THEN extract(epoch FROM pg_postmaster_start_time()) END, '|',
    coalesce(host(inet_server_addr()), 'localhost'), ' port ', current_setting('port'), '|',
    current_database()) AS location";

const MYSQL: &str = "SELECT CONCAT(
    IF(CONCAT(@@read_only) IN ('0', 'OFF'), HEX(CONCAT_WS(' ', @@hostname, @@port, @@server_id, @@datadir)), ''), '|',
    @@hostname, ' port ', @@port, '|', COALESCE(DATABASE(), '')) AS location";

const SQLITE: &str =
    "SELECT '||' || file AS location FROM pragma_database_list WHERE name = 'main'";

pub(super) fn query(dialect: Dialect) -> LocationQuery {
    match dialect {
        Dialect::Postgres => LocationQuery::new("postgres", POSTGRES),
        Dialect::MySql => LocationQuery::new("mysql", MYSQL),
        Dialect::Sqlite => LocationQuery::new("sqlite", SQLITE),
    }
}
