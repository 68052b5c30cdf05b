const { readFileSync } = require("node:fs");

exports.up = async (knex) => {
  const sql = readFileSync(__filename.replace(/\.js$/, ".sql"), "utf8");
  for (const statement of sql.split("-- end of statement")) {
    // Knex would turn PostgreSQL's ? operators into parameters.
    if (statement.trim()) await knex.raw(statement.replaceAll("?", "\\?"));
  }
};

exports.down = () => Promise.reject(new Error("dropping the outbox would lose messages"));
