//! Least-privilege roles. Membership and passwords are left to the database administrator.

use sendoff_core::{Error, ErrorKind, Result};

use super::migrations::VERSION;
use super::schema_name::{SchemaName, put, quoted_name};
use super::sql::{self, ownership};
use super::statement::Whole;
use super::store::PostgresStore;

const OPERATION: &str = "granting privileges";
/// PostgreSQL truncates identifiers to this length.
const BYTES_MAX: usize = 63;

/// The purpose of a database role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Role {
    /// Sends messages, by INSERT or a send function, and reads nothing.
    Writer,
    /// Acknowledges barrier members and reads barrier status.
    Acker,
    /// Creates and changes barriers, acknowledges, and reads outcomes.
    Coordinator,
    /// Admits messages to the inbox and quarantines those that cannot be handled. A handler that
    /// sends or acknowledges also needs the writer, acker or coordinator role.
    Consumer,
    /// Runs a relay: reads, marks and deletes messages, but cannot change their content.
    Relay,
    /// Runs tenants' scripts: relays and sends messages, and reads and writes items and barriers.
    Host,
    /// Counts, finds, requeues and discards messages, and has full control of barriers.
    Operator,
    /// Sends messages through the WAL with `sendoff.emit`, and reads nothing.
    Emitter,
    /// Aborts messages that are due or running, whatever their source, and reads nothing.
    Canceller,
}

impl Role {
    /// All roles except [`Self::Emitter`] and [`Self::Canceller`], which are granted only by name.
    pub const ALL: [Self; 7] = [
        Self::Writer,
        Self::Acker,
        Self::Coordinator,
        Self::Consumer,
        Self::Relay,
        Self::Host,
        Self::Operator,
    ];

    /// The default role name, such as `sendoff_writer`.
    #[must_use]
    pub fn usual_name(self) -> &'static str {
        match self {
            Self::Writer => "sendoff_writer",
            Self::Acker => "sendoff_acker",
            Self::Coordinator => "sendoff_coordinator",
            Self::Consumer => "sendoff_consumer",
            Self::Relay => "sendoff_relay",
            Self::Host => "sendoff_host",
            Self::Operator => "sendoff_operator",
            Self::Emitter => "sendoff_emitter",
            Self::Canceller => "sendoff_canceller",
        }
    }

    fn grants(self) -> &'static str {
        match self {
            Self::Writer => sql::WRITER,
            Self::Acker => sql::ACKER,
            Self::Coordinator => sql::COORDINATOR,
            Self::Consumer => sql::CONSUMER,
            Self::Relay => sql::RELAY,
            Self::Host => sql::HOST,
            Self::Operator => sql::OPERATOR,
            Self::Emitter => sql::EMITTER,
            Self::Canceller => sql::CANCELLER,
        }
    }
}

/// A set of roles with their database names.
///
/// ```
/// use sendoff_stores::postgres::{Role, Roles, SchemaName};
/// let roles = Roles::none().with(Role::Writer, "Shop service").unwrap();
/// let grants = roles.grants(&SchemaName::default());
/// assert!(grants.contains(r#"GRANT USAGE ON SCHEMA sendoff TO "Shop service";"#));
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roles {
    named: Vec<Named>,
    barrier_commands: Option<BarrierCommands>,
}

/// Whose barrier commands and batch headers count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum BarrierCommands {
    /// Those of any role that may send. A new database starts with this.
    Writer,
    /// Only those of roles that may change barriers. Other roles' messages become ordinary ones.
    Coordinator,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Named {
    role: Role,
    plain: String,
    quoted: String,
}

impl Roles {
    /// Returns an empty set.
    #[must_use]
    pub fn none() -> Self {
        Self::default()
    }

    /// Returns each of [`Role::ALL`] under its default name, such as `sendoff_writer`.
    ///
    /// # Errors
    /// Never fails: the default names are valid.
    pub fn usual() -> Result<Self> {
        let mut roles = Role::ALL.into_iter();
        roles.try_fold(Self::none(), |roles, role| roles.with(role, role.usual_name()))
    }

    /// Adds a role under the given name. A name used for several roles gets all their privileges.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the name is empty, exceeds 63 bytes, begins with `pg_`, or
    /// contains a control character, `'`, `\`, `$` or `%`.
    pub fn with(mut self, role: Role, name: impl Into<String>) -> Result<Self> {
        let plain = name.into();
        let quoted = quoted_name("checking a role name", &plain, BYTES_MAX)?;
        self.named.push(Named { role, plain, quoted });
        Ok(self)
    }

    /// Also sets whose barrier commands count. Without this call, the database keeps its setting.
    #[must_use]
    pub fn barrier_commands(self, from: BarrierCommands) -> Self {
        Self { barrier_commands: Some(from), ..self }
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.named.is_empty()
    }

    /// Returns the role names, unquoted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.named.iter().map(|named| named.plain.as_str())
    }

    /// Returns an idempotent `psql` script. It creates missing roles without login, revokes their
    /// privileges on Sendoff's objects, and grants those they need. A WAL relay keeps its further
    /// grants.
    #[must_use]
    pub fn grants(&self, schema: &SchemaName) -> String {
        format!("{};\n{}{};\n", sql::BEGIN, self.statements(schema), sql::COMMIT)
    }

    fn statements(&self, schema: &SchemaName) -> String {
        let text = |template: &str, word: &str, named: &Named| {
            put(template, &[("sendoff", schema.quoted()), (word, &named.quoted)])
        };
        let made = self.named.iter().map(|named| {
            let relays =
                self.named.iter().any(|it| it.role == Role::Relay && it.plain == named.plain);
            text(if relays { sql::RESET_RELAY } else { sql::RESET_ROLE }, "sendoff_role", named)
        });
        let hosts = self.named.iter().filter(|named| named.role == Role::Host).take(1);
        let indexer = hosts.map(|named| text(sql::ROOTS_INDEXER, "sendoff_host", named));
        let granted = self
            .named
            .iter()
            .map(|named| text(named.role.grants(), named.role.usual_name(), named));
        let restrict = ownership::restrict_functions(schema, VERSION);
        let objects = ownership::with_names(sql::OUR_OBJECTS, VERSION);
        let prelude = schema.sql_of(format!("{restrict};\n{objects}"));
        let guard = self.barrier_commands.map(|from| match from {
            BarrierCommands::Writer => schema.sql_of(sql::UNGUARD_BARRIERS.to_owned()),
            BarrierCommands::Coordinator => schema.sql_of(sql::GUARD_BARRIERS.to_owned()),
        });
        // All revocations precede all grants, because one name can serve several roles.
        indexer.chain([prelude]).chain(made).chain(granted).chain(guard).collect()
    }
}

impl PostgresStore {
    /// Creates missing roles and grants each exactly the privileges it needs in the store's schema.
    ///
    /// # Errors
    /// [`ErrorKind::Denied`] if the current user does not own the schema or cannot create the
    /// missing roles; [`ErrorKind::SchemaMissing`] if the schema is not migrated;
    /// [`ErrorKind::Invalid`] if a role owns the schema or is a superuser. Nothing is changed on
    /// error.
    pub async fn grant(&self, roles: &Roles) -> Result<()> {
        self.admin.bounded(OPERATION, self.grant_now(roles)).await
    }

    async fn grant_now(&self, roles: &Roles) -> Result<()> {
        let schema = self.connector.schema();
        let mut checkout = self.admin.checkout(OPERATION).await?;
        let rights = Whole::new(schema.sql(sql::ROLES_RIGHTS));
        let statements = roles.statements(schema);
        let names: Vec<&str> = roles.named.iter().map(|named| named.plain.as_str()).collect();
        let granted = async {
            let transaction = checkout.transaction().await?;
            let rows = rights.query(transaction.client(), &[&names]).await?;
            let row = rows.first();
            if let Err(refused) = row.map_or_else(|| Err(no_schema(schema)), may_grant) {
                return Ok(Err(refused.subject(self.connector.address())));
            }
            transaction.batch_execute(&statements).await?;
            transaction.commit().await.map(Ok)
        };
        match granted.await {
            Ok(Ok(())) => {
                checkout.keep();
                Ok(())
            }
            Ok(Err(refused)) => Err(refused),
            Err(error) => Err(checkout.failed(error)),
        }
    }
}

fn no_schema(schema: &SchemaName) -> Error {
    Error::new(ErrorKind::SchemaMissing, OPERATION)
        .detail(format!("there is no outbox in the schema {}", schema.quoted()))
        .advice("migrate first")
}

/// Checks, from the result of [`sql::ROLES_RIGHTS`], that the current user can apply the grants.
fn may_grant(row: &tokio_postgres::Row) -> Result<()> {
    let (owner, makes_roles): (Option<&str>, bool) = (row.get(0), row.get(1));
    let user: &str = row.get(2);
    let (missing, above): (Vec<&str>, Vec<&str>) = (row.get(3), row.get(4));
    if let Some(owner) = owner {
        return Err(Error::new(ErrorKind::Denied, OPERATION)
            .detail(format!("the schema belongs to {owner}, but the current user is {user}"))
            .advice(format!("run it as {owner}, or have a superuser run the output of --print")));
    }
    if !above.is_empty() {
        let above = above.join(", ");
        return Err(Error::invalid(
            OPERATION,
            format!("{above}: the schema owner and superusers already have all privileges"),
        )
        .advice("use dedicated roles"));
    }
    if !missing.is_empty() && !makes_roles {
        let missing = missing.join(", ");
        return Err(Error::new(ErrorKind::Denied, OPERATION)
            .detail(format!("missing roles: {missing}; {user} cannot create roles (CREATEROLE)"))
            .advice("ask an administrator to create these roles without privileges, or use existing roles"));
    }
    Ok(())
}
