const { DB_ENGINE, DB_HOST, DB_PORT, DB_USER, DB_PASSWORD, DB_NAME } = process.env;
const server = { host: DB_HOST, port: Number(DB_PORT), user: DB_USER, password: DB_PASSWORD, database: DB_NAME };

export default {
  postgresql: { client: "pg", connection: server },
  mysql: { client: "mysql2", connection: server },
  sqlite3: { client: "better-sqlite3", connection: { filename: DB_NAME }, useNullAsDefault: true },
}[DB_ENGINE];
