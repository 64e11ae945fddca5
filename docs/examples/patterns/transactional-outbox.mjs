// A transactional outbox. Your orders are in a SQL database, and each new order needs a job. No transaction spans both
// systems. If you commit first and add the job afterward, a crash in between loses the job. In the opposite order, the
// job may run for an order that was never committed.
//
// The solution is an outbox table. Write the job to this table in the same SQL transaction as the order, and let a
// relay move the rows to kvd.
//
// Several relays can safely run at once, but they repeat each other's work. leader-only-work.mjs shows how to run only
// one.
//
//   node transactional-outbox.mjs
//
// Guaranteed: every committed order gets a job, repeating a row within `keepMs` adds no second one, and an order that
// was rolled back gets none. While kvd is unavailable, you can still accept orders, and their jobs wait in the outbox.
//
// Not guaranteed:
// - Duplicates are recognized only until `keepMs` after the job has completed. If a row is relayed again later than
//   that, or after its job was canceled or dropped, it produces a second job. Choose a `keepMs` that is longer than any
//   outage of the relay.
// - Jobs are not necessarily added in the order of the SQL commits.
// - A row that kvd always rejects, for example because its data is too large, blocks the rows behind it. Validate the
//   data before you insert it, or move such rows to another table.
// - As with every job, the handler may run more than once. If it writes to the SQL database, insert `job.id` into a
//   column with a unique constraint in the same SQL transaction.
import { connect } from 'kvd';

const kv = await connect({ endpoints: '127.0.0.1:15000' });

// The statements are PostgreSQL's. In your program, this is a `Pool` of the package `pg`.
const pool = standInPool();

await pool.query(`
  CREATE TABLE IF NOT EXISTS outbox (
    id         uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    queue      text NOT NULL,
    data       jsonb NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now()
  )`);

async function placeOrder(order) {
  const db = await pool.connect();
  try {
    await db.query('BEGIN');
    await db.query('INSERT INTO orders (id, item) VALUES ($1, $2)', [order.id, order.item]);
    await db.query('INSERT INTO outbox (queue, data) VALUES ($1, $2)', ['shipments', JSON.stringify(order)]);
    await db.query('COMMIT');
  } catch (error) {
    await db.query('ROLLBACK');
    throw error;
  } finally {
    db.release();
  }
}

async function relayOutbox() {
  const { rows } = await pool.query('SELECT id, queue, data FROM outbox ORDER BY created_at LIMIT 100');
  for (const row of rows) {
    // The row's id is the job's id, so relaying a row twice adds only one job.
    await kv.queue(row.queue).add(row.data, { id: row.id, keepMs: 86_400_000 });
    await pool.query('DELETE FROM outbox WHERE id = $1', [row.id]);
  }
  return rows.length;
}

await placeOrder({ id: 17, item: 'lamp' });

// A real relay runs in a loop, with a short pause whenever it finds no rows or throws. Here, the first run fails between
// adding the job and deleting its row. The second adds the job again, and kvd ignores the duplicate.
await relayOutbox().catch((error) => console.log(error.message)); // prints: connection lost
await relayOutbox();
console.log('jobs:', (await kv.queue('shipments').status()).waiting); // prints: jobs: 1
await kv.close();

/** Lets this program run without a database. It knows only the statements above, and its first DELETE fails. */
function standInPool() {
  const rows = new Map();
  let deletes = 0;
  async function query(sql, values = []) {
    if (sql.startsWith('INSERT INTO outbox')) {
      const id = crypto.randomUUID();
      rows.set(id, { id, queue: values[0], data: JSON.parse(values[1]) });
    } else if (sql.startsWith('DELETE')) {
      deletes += 1;
      if (deletes === 1) throw new Error('connection lost');
      rows.delete(values[0]);
    }
    return { rows: sql.startsWith('SELECT') ? [...rows.values()] : [] };
  }
  return { query, connect: async () => ({ query, release() {} }) };
}
