// A replicated SQLite database. Every replica runs the same transactions in the same order on a file of its own.
//
//   npm install node-sqlite3-wasm@0.8
//   node sqlite.mjs --data data/sqlite --http 8001
//   curl localhost:8001/execute -d '[["CREATE TABLE notes (text)"], ["INSERT INTO notes VALUES (?)", "hello"]]'
//   curl localhost:8001/query -d '["SELECT * FROM notes"]'
//
// ledger.mjs shows how to start three replicas. They must all run the same version of SQLite. Clients are trusted: the
// checks below catch mistakes, but a statement that never ends would block every replica.
import fs from 'node:fs';
import path from 'node:path';
import { openLog, Rejection } from 'kvd/log';
import sqlite from 'node-sqlite3-wasm';
import { readFlags, serve } from './serve.mjs';

const WRITE = /^\s*(insert|update|delete|replace|create|alter|drop|with)\b/i;
const READ = /^\s*(select|with)\b/i;
/** What would differ between replicas, or after a restart. Clients pass times and random values as parameters instead. */
const LOCAL_FUNCTION =
  /\b(random|randomblob|date|time|datetime|timediff|julianday|unixepoch|strftime|changes|total_changes|last_insert_rowid)\s*\(/i;
const LOCAL_NAME = /\b(current_(date|time|timestamp)|temp|temporary|pragma_\w+|_applied)\b/i;
/** SQLite's errors that are this replica's own. The driver has no error codes. */
const LOCAL_FAILURE =
  /^(disk I\/O error|database or disk is full|database disk image is malformed|database is locked|out of memory|unable to open|attempt to write a readonly|file is not a database)/;

class Database {
  constructor(directory) {
    this.directory = directory;
  }

  get file() {
    return path.join(this.directory, 'db.sqlite');
  }

  /** The log calls this first, once it has locked the directory. It then applies only the later commands. */
  durableIndex() {
    this.open();
    const { last } = this.db.get('SELECT last FROM _applied');
    if (last === 0 && this.db.get("SELECT 1 FROM sqlite_schema WHERE name != '_applied'"))
      throw new Error(`${this.file} has tables that other replicas lack; import them through /execute`);
    return last;
  }

  open() {
    // The driver's lock is a directory, which a killed process leaves behind.
    fs.rmSync(`${this.file}.lock`, { recursive: true, force: true });
    this.db = new sqlite.Database(this.file);
    // A commit needs no sync: if a power failure takes the last transactions, the log applies them again.
    this.db.exec(`PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
      CREATE TABLE IF NOT EXISTS _applied AS SELECT 0 AS last`);
  }

  /** Runs the statements in one transaction, which also stores the command's index. */
  apply(statements, { index }) {
    try {
      this.db.exec('BEGIN');
      const rows = statements.map(([sql, ...values]) => this.db.all(sql, values));
      this.db.run('UPDATE _applied SET last = ?', index);
      this.db.exec('COMMIT');
      return { index, rows };
    } catch (error) {
      if (this.db.inTransaction) this.db.exec('ROLLBACK');
      // A violated constraint is the same on every replica. A full disk is not, so it must stop this one.
      if (!(error instanceof sqlite.SQLite3Error) || LOCAL_FAILURE.test(error.message)) throw error;
      this.db.run('UPDATE _applied SET last = ?', index);
      throw new Rejection(error.message);
    }
  }

  query([sql, ...values]) {
    this.db.exec('PRAGMA query_only = ON');
    try {
      return this.db.all(sql, values);
    } finally {
      this.db.exec('PRAGMA query_only = OFF');
    }
  }

  /** Copies the file now, and streams the copy later. Copying blocks, unless the file system can clone files. */
  snapshot() {
    const copy = `${this.file}.snapshot`;
    this.db.exec('PRAGMA wal_checkpoint(TRUNCATE)');
    fs.copyFileSync(this.file, copy, fs.constants.COPYFILE_FICLONE);
    const fd = fs.openSync(copy);
    fs.rmSync(copy);
    return fs.createReadStream(copy, { fd });
  }

  /** Replaces the file atomically. Closing the database removes its WAL, which must not outlive the old file. */
  async restore(chunks) {
    await fs.promises.writeFile(`${this.file}.new`, chunks, { flush: true });
    this.db.close();
    fs.renameSync(`${this.file}.new`, this.file);
    this.open();
  }
}

/** Bad input is refused before it reaches the log. */
function checked(statement, kind) {
  const [sql, ...values] = Array.isArray(statement) ? statement : [];
  if (typeof sql !== 'string' || values.some((value) => value instanceof Object))
    throw new Error('a statement is an array of SQL and its parameters');
  if (!kind.test(sql) || /;\s*\S/.test(sql)) throw new Error(`expected one statement that matches ${kind}`);
  const local = kind === WRITE && (LOCAL_FUNCTION.exec(sql) ?? LOCAL_NAME.exec(sql));
  if (local) throw new Error(`${local[1]} cannot be replicated`);
  return statement;
}

const { http, ...options } = readFlags();
const database = new Database(options.data);
const log = await openLog({ ...options, machine: database });
log.on('close', () => database.db?.close());

serve(log, http, {
  'POST /execute': (statements, { id }) =>
    log.submit(
      statements.map((each) => checked(each, WRITE)),
      { id },
    ),
  'POST /query': (statement) => log.read(() => database.query(checked(statement, READ))),
});
