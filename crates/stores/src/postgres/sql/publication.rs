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

/// The catalog rows that put table `$table` in the publication of slot `w`. Oids and `xmin` also
/// reveal a change that was undone, during which inserts were not published. A new owner changes
/// `xmin` too, which is recognized by the dependency that the same transaction wrote.
///
/// The last two parts are null for a sound table, so that its text is the same in every release.
macro_rules! table_definition {
    ($table:literal, $list:literal) => {
        concat!(
            "(SELECT concat_ws(' ', p.oid, coalesce(( \
                 SELECT nullif(split_part(w.definition, ' ', 2), '') FROM pg_shdepend o \
                  WHERE o.dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) \
                    AND o.classid = p.tableoid AND o.objid = p.oid AND o.deptype = 'o' AND o.xmin = p.xmin \
                    AND p.pubinsert AND (p.pubviaroot OR c.relkind <> 'p')), p.xmin::text), \
                c.relnamespace, c.relname, c.relpersistence, \
                (SELECT r.oid FROM pg_publication_rel r WHERE r.prpubid = p.oid AND r.prrelid = c.oid), \
                (SELECT n.oid FROM pg_publication_namespace n \
                  WHERE n.pnpubid = p.oid AND n.pnnspid = c.relnamespace), \
                CASE WHEN NOT c.relispartition OR ",
            is_published!(),
            " THEN NULL ELSE 'unpublished' END, \
                (SELECT string_agg(concat_ws(':', d.oid, d.relpersistence, d.entry), ' ' ORDER BY d.oid) FROM ",
            descendants!(),
            " d WHERE (d.relkind = 'f' OR d.relpersistence <> 'p' OR NOT (d.implied OR d.timely)) \
                  AND (d.relispartition OR (strpos(", $list, ", '\nskip') > 0) IS NOT TRUE))) \
            FROM pg_publication p, pg_class c \
           WHERE p.pubname = w.publication::name AND c.oid = ", $table, "::oid)"
        )
    };
}

/// The definition of slot `w`: that of its table, or without one the publication's oid. Further
/// lines repeat those of `$list`: `skip` if inheritance children do not count, and the oid, name and
/// definition of each other table. A dropped one can miss nothing, and keeps its line.
macro_rules! definition {
    () => {
        definition!("w.definition")
    };
    ($list:literal) => {
        concat!(
            "(coalesce(", table_definition!("w.table_id", $list), ", \
               (SELECT p.oid::text FROM pg_publication p WHERE p.pubname = w.publication::name AND w.table_id = 0)) \
             || CASE WHEN strpos(", $list, ", '\nskip') > 0 THEN '\nskip' ELSE '' END \
             || coalesce((SELECT string_agg(concat('\n', m.part[1], '\t', m.part[2], '\t', coalesce(",
            table_definition!("m.part[1]", $list),
            ", CASE WHEN to_regclass(m.part[2]) IS NULL THEN m.part[3] END)), '' ORDER BY m.n) \
                  FROM regexp_matches(", $list, ", '\n([0-9]+)\t([^\t]*)\t([^\n]*)', 'g') \
                       WITH ORDINALITY AS m (part, n)), ''))"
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

/// The tables outside schema $2 that match a pattern of $1, with those patterns. Each has the columns
/// $3 or is among $4, whose first table comes first. A descendant of a match is read as part of it,
/// unless it is an inheritance child and $5.
pub(in crate::postgres) const MATCHING: &str = "WITH found AS ( \
        SELECT c.oid, c.relispartition, c.relnamespace::regnamespace || '.' || quote_ident(c.relname) AS name, \
               ARRAY(SELECT p FROM unnest($1::text[]) p WHERE n.nspname || '.' || c.relname ~* p) AS patterns \
          FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
         WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND n.nspname <> $2::text \
           AND n.nspname || '.' || c.relname ~* ANY ($1) \
           AND ($3::text[] <@ ARRAY(SELECT a.attname::text COLLATE \"default\" FROM pg_attribute a WHERE a.attrelid = c.oid) \
                OR c.oid::bigint = ANY ($4::bigint[]))) \
    SELECT f.oid::bigint, f.name, f.patterns FROM found f \
     WHERE ($5::boolean AND NOT f.relispartition) OR NOT EXISTS ( \
           SELECT FROM pg_inherits i JOIN found parent ON parent.oid = i.inhparent WHERE i.inhrelid = f.oid) \
     ORDER BY (f.oid::bigint = ($4)[1]) IS NOT TRUE, f.oid";

/// The ancestors of relation $1, of which only partitioned ones count if $2; and whether its name $3
/// matches a pattern of $4.
pub(in crate::postgres) const LINEAGE: &str = "WITH RECURSIVE ancestor AS ( \
        SELECT $1::oid AS id UNION SELECT i.inhparent FROM pg_inherits i JOIN ancestor a ON i.inhrelid = a.id \
          JOIN pg_class k ON k.oid = i.inhparent WHERE k.relkind = 'p' OR NOT $2::boolean) \
    SELECT ARRAY(SELECT id::bigint FROM ancestor), $3::text ~* ANY ($4::text[])";
