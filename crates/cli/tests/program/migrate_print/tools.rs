//! The recipes in `examples/migrations`, run with the real migration tools.

use sendoff_conformance::servers::python;

use super::database::{Database, Kind, ROOT};

/// Runs `script` on each database, in a copy of the example with the printed SQL in `file`.
fn applies(example: &str, file: &str, script: &str) {
    let python = python("migrations").unwrap();
    let programs = python.parent().unwrap();
    let tools = programs.ancestors().nth(2).unwrap();
    for kind in Kind::ALL {
        let database = Database::new(kind);
        let (engine, sqlalchemy, jdbc) = match kind {
            Kind::Postgres => ("postgresql", "postgresql+psycopg", "postgresql"),
            Kind::MySql => ("mysql", "mysql+pymysql", "mariadb"),
            Kind::Sqlite => ("sqlite3", "", ""),
        };
        let urls = if kind == Kind::Sqlite {
            "SQLALCHEMY_URL=sqlite:///shop.db JDBC_URL=jdbc:sqlite:shop.db".to_owned()
        } else {
            format!(
                "SQLALCHEMY_URL={sqlalchemy}:${{URL#*:}} \
                 JDBC_URL=jdbc:{jdbc}://$DB_HOST:$DB_PORT/$DB_NAME"
            )
        };
        database.folder.write("printed.sql", kind.print(&[]));
        let mut command = database.shell(&format!(
            r#"export {urls} DB_ENGINE={engine} PATH="$PROGRAMS:$PATH"
               cp -R "{ROOT}/examples/migrations/{example}/." .
               install -D -m 644 printed.sql {file}
               {script}"#
        ));
        let output = command.env("PROGRAMS", programs).env("TOOLS", tools).output().unwrap();
        assert!(output.status.success(), "{kind:?}: {output:?}");
        let expected = Database::migrated(kind);
        assert_eq!(database.snapshot(), expected.snapshot(), "{kind:?}");
        database.assert_works_like(&expected);
    }
}

#[test]
fn flyway_applies_it() {
    let script = r#"javac -Xlint:all,-path -Werror -proc:none -cp "$TOOLS/flyway/*" Migrate.java
                    java -cp "$TOOLS/flyway/*:." Migrate"#;
    applies("flyway", "db/migration/V1__sendoff.sql", script);
}

#[test]
fn alembic_applies_it_and_autogenerates_nothing() {
    applies("alembic", "versions/0001_sendoff.sql", "alembic upgrade head; alembic check");
}

#[test]
fn django_applies_it_and_autogenerates_nothing() {
    let script = "export PYTHONPATH=. DJANGO_SETTINGS_MODULE=settings
                  django-admin migrate; django-admin makemigrations --check";
    applies("django", "shop/migrations/0001_sendoff.sql", script);
}

#[test]
fn knex_applies_it() {
    let script = r#"ln -s "$TOOLS/knex/node_modules" .; node_modules/.bin/knex migrate:latest"#;
    applies("knex", "migrations/0001_sendoff.sql", script);
}
