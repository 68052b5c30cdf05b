//! Which relations hold the rows of an outbox table, and whether its publication carries them.

/// Whether publication `p` includes relation `$k` as a whole, through all tables or its schema.
macro_rules! is_implied {
    ($k:literal) => {
        concat!(
            "(p.puballtables OR EXISTS (SELECT FROM pg_publication_namespace n \
                WHERE n.pnpubid = p.oid AND n.pnnspid = ",
            $k,
            ".relnamespace))"
        )
    };
}

/// Whether publication `p` carries the changes of table `c` under that table's name.
///
/// `pg_publication_tables` would lock every published table, and so wait for maintenance on any.
macro_rules! is_published {
    () => {
        concat!(
            "(c.relpersistence = 'p' AND ( \
              SELECT CASE WHEN p.pubviaroot THEN bool_and(k.oid = c.oid) ELSE c.relkind = 'r' AND count(*) > 0 END \
                FROM pg_class k \
               WHERE k.oid = ANY (c.oid || ARRAY(SELECT a.relid::oid FROM pg_partition_ancestors(c.oid) a)) \
                 AND (EXISTS (SELECT FROM pg_publication_rel r WHERE r.prpubid = p.oid AND r.prrelid = k.oid) OR ",
            is_implied!("k"),
            "))) IS TRUE"
        )
    };
}

/// The partitions and inheritance children of table `c` that hold rows, as seen by publication `p`.
///
/// `implied` means published without an `entry` of its own. `timely` means that the entry was made
/// together with the child or with the table's entry, so that no insert came before it.
macro_rules! descendants {
    () => {
        concat!("(WITH RECURSIVE tree AS ( \
              SELECT i.inhrelid, i.xmin AS linked, i.cmin AS command FROM pg_inherits i WHERE i.inhparent = c.oid \
              UNION ALL \
              SELECT i.inhrelid, i.xmin, i.cmin FROM pg_inherits i JOIN tree ON i.inhparent = tree.inhrelid) \
          SELECT k.oid, k.relkind, k.relpersistence, k.relispartition, k.relreplident, \
                 tree.linked, tree.command, r.oid AS entry, \
                 (k.relispartition OR ", is_implied!("k"), ") AS implied, \
                 (r.xmin = tree.linked OR r.xmin = (SELECT t.xmin FROM pg_publication_rel t \
                     WHERE t.prpubid = p.oid AND t.prrelid = c.oid)) IS TRUE AS timely \
            FROM tree JOIN pg_class k ON k.oid = tree.inhrelid AND k.relkind <> 'p' \
            LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = k.oid)")
    };
}

/// The catalog rows that put the table of slot `w` in its publication. Oids and `xmin` also reveal
/// a change that was undone, during which inserts were not published.
///
/// The last two parts are null for a sound table, so that its text is the same in every release. A
/// slot without a table depends only on the publication's existence.
macro_rules! definition {
    () => {
        concat!(
            "coalesce((SELECT concat_ws(' ', p.oid, p.xmin, c.relnamespace, c.relname, c.relpersistence, \
                (SELECT r.oid FROM pg_publication_rel r WHERE r.prpubid = p.oid AND r.prrelid = c.oid), \
                (SELECT n.oid FROM pg_publication_namespace n \
                  WHERE n.pnpubid = p.oid AND n.pnnspid = c.relnamespace), \
                CASE WHEN NOT c.relispartition OR ",
            is_published!(),
            " THEN NULL ELSE 'unpublished' END, \
                (SELECT string_agg(concat_ws(':', d.oid, d.relpersistence, d.entry), ' ' ORDER BY d.oid) FROM ",
            descendants!(),
            " d WHERE d.relkind = 'f' OR d.relpersistence <> 'p' OR NOT (d.implied OR d.timely))) \
            FROM pg_publication p, pg_class c \
           WHERE p.pubname = w.publication::name AND c.oid = w.table_id::oid), \
          (SELECT p.oid::text FROM pg_publication p WHERE p.pubname = w.publication::name AND w.table_id = 0))"
        )
    };
}

/// Makes the gap of slot $1 last until it is accepted, even if its cause is undone. Unless $2, only
/// if the definition has changed.
pub(in crate::postgres) const RECORD_GAP: &str = concat!(
    "UPDATE sendoff.wal_slot w SET definition = 'altered' \
      WHERE w.name = $1::text AND w.definition <> 'altered' \
        AND ($2::boolean OR w.definition IS DISTINCT FROM ",
    definition!(),
    ")"
);

/// For table $1 and publication $2, one relation with each fault that loses rows or values.
pub(in crate::postgres) const FAULTS: &str = concat!(
    "SELECT min(d.oid::regclass::text) FILTER (WHERE d.relkind = 'f') AS foreign_table, \
            min(d.oid::regclass::text) FILTER (WHERE d.relpersistence <> 'p') AS unlogged, \
            min(d.oid::regclass::text) FILTER (WHERE NOT d.implied AND d.entry IS NULL) AS unpublished, \
            bool_or(NOT d.relispartition) IS TRUE AS has_children, \
            min(CASE WHEN c.relkind = 'r' AND c.relreplident <> 'f' THEN c.oid \
                     WHEN d.relreplident <> 'f' THEN d.oid END::regclass::text) \
                FILTER (WHERE p.pubupdate) AS partial_updates \
       FROM pg_class c LEFT JOIN pg_publication p ON p.pubname = $2::text LEFT JOIN LATERAL ",
    descendants!(),
    " d ON true WHERE c.oid = $1::bigint::oid"
);

/// The latest descendants that joined table $1 after publication $2 was made, with the transaction
/// and command that added each.
pub(in crate::postgres) const ATTACHED: &str = concat!(
    "SELECT d.oid::regclass::text, d.linked::text::bigint, d.command::text::bigint \
       FROM pg_class c, pg_publication p, LATERAL ",
    descendants!(),
    " d WHERE c.oid = $1::bigint::oid AND p.pubname = $2::text AND d.relkind = 'r' \
          AND d.relpersistence = 'p' AND age(d.linked) < age(p.xmin) AND has_table_privilege(d.oid, 'SELECT') \
        ORDER BY age(d.linked) LIMIT 20"
);

/// Returns a row if the table's first row was written before this command of this transaction.
pub(in crate::postgres) fn starts_before(table: &str, transaction: i64, command: i64) -> String {
    format!(
        "SELECT 1 FROM (SELECT xmin, cmin FROM ONLY {table} LIMIT 1) r \
          WHERE (age(r.xmin), {command}) > (age('{transaction}'::xid), r.cmin::text::bigint)"
    )
}

/// Returns a row if `from` has any.
pub(in crate::postgres) fn any_row(from: &str) -> String {
    format!("SELECT 1 WHERE EXISTS (SELECT 1 {from})")
}

/// Whether relation $1, then named $3.$4, descends from table $2 or had its name $5; and whether it
/// is gone and may have been an inheritance child.
pub(in crate::postgres) const MEMBERSHIP: &str = "WITH RECURSIVE ancestor AS ( \
        SELECT $1::oid AS id UNION SELECT i.inhparent FROM pg_inherits i JOIN ancestor a ON i.inhrelid = a.id) \
    SELECT EXISTS (SELECT FROM ancestor WHERE id = $2::bigint::oid) \
               OR quote_ident($3::text) || '.' || quote_ident($4::text) = $5::text, \
           NOT EXISTS (SELECT FROM pg_class WHERE oid = $1) \
               AND EXISTS (SELECT FROM pg_class WHERE oid = $2::oid AND relkind = 'r' AND relhassubclass)";
