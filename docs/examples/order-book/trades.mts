// The report's database. It stores its position in the log in the same transaction as the trades, so it gets each exactly once.
import { DatabaseSync } from 'node:sqlite';
import type { Trade } from './book.mts';

export const db = new DatabaseSync('report.sqlite', { timeout: 60_000 });
db.exec(`PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS trades (command, buyer, seller, price, quantity, fee);
  CREATE TABLE IF NOT EXISTS position AS SELECT 1 AS next`);
const insert = db.prepare('INSERT INTO trades VALUES (:index, :buyer, :seller, :price, :quantity, :fee)');

export function record({ index, events }: { index: number; events: readonly Trade[] }) {
  db.exec('SAVEPOINT command');
  for (const trade of events) insert.run({ index, ...trade });
  db.exec(`UPDATE position SET next = ${index + 1}; RELEASE command`);
}
