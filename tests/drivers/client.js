// Repeats a statement with node-postgres, and prints each result. The arguments are the connection string and the statement.
"use strict";

const { Pool } = require("pg");
const { setTimeout: sleep } = require("timers/promises");

const [connectionString, text] = process.argv.slice(2);
const pool = new Pool({ connectionString, connectionTimeoutMillis: 2000, keepAlive: true, keepAliveInitialDelayMillis: 5000 });
pool.on("error", (error) => console.error(error.message));

async function repeat() {
  for (;;) {
    await pool.query({ text, rowMode: "array" }).then(
      (result) => console.log(result.rows[0].join("|")),
      (error) => console.error(error.message),
    );
    await sleep(20);
  }
}

repeat();
