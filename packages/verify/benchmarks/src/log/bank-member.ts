/**
 * One member of a `kvd/log` cluster that keeps balances: `bank-member.js KIND ID PEERS CONTROL_PORT`, with its data in the
 * working directory. log-loads.ts describes the kinds.
 */
import { randomUUID } from 'node:crypto';
import { DatabaseSync } from 'node:sqlite';
import { json } from 'node:stream/consumers';
import { type Machine, openLog, Rejection } from '@kvd/log-library';
import { ignoreRejection, serveLoad, sharedClockMs } from './load-server.js';

interface Payment {
  readonly account: string;
  readonly cents: number;
  readonly reference: string;
  /** By a clock that the processes share. Only a sample has it, so that the commands are otherwise those of the load `json`. */
  readonly sentMs?: number;
}

const ACCOUNTS = 10_000;
const TIMED_ONE_IN = 31;

/** One error for all, so that the load measures the log, and not the capture of stack traces. */
const refused = new Rejection('refused');
let balances = new Map<string, number>();

function inMemory(): Machine<Payment, number> {
  return {
    apply({ account, cents, sentMs }, { emit }) {
      if (kind === 'rejections' && cents % 2 === 1) throw refused;
      const balance = (balances.get(account) ?? 0) + cents;
      balances.set(account, balance);
      if (kind === 'events') emit({ account, balance, sentMs });
      return balance;
    },
    snapshot: () => [Buffer.from(JSON.stringify([...balances]))],
    async restore(chunks) {
      balances = new Map((await json(chunks)) as [string, number][]);
    },
  };
}

function inSqlite(sharesTransactions: boolean): Machine<Payment, number> {
  const database = new DatabaseSync('bank.sqlite');
  database.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
    CREATE TABLE accounts (name PRIMARY KEY, value); CREATE TABLE position (value); INSERT INTO position VALUES (0)`);
  const pay = database.prepare(
    'INSERT INTO accounts VALUES (?, ?) ON CONFLICT DO UPDATE SET value = value + excluded.value RETURNING value',
  );
  const saveIndex = database.prepare('UPDATE position SET value = ?');
  const inTransaction = (run: () => number): void => {
    database.exec('BEGIN');
    saveIndex.get(run());
    database.exec('COMMIT');
  };
  const common = {
    durableIndex: () => 0,
    snapshot: () => [Buffer.from(JSON.stringify(database.prepare('SELECT * FROM accounts').all()))],
    restore() {
      throw new Error('a member has fallen too far behind for this benchmark');
    },
  };
  if (sharesTransactions)
    return {
      ...common,
      aroundApply: inTransaction,
      apply: ({ account, cents }) => Number(pay.get(account, cents)?.value),
    };
  return {
    ...common,
    apply({ account, cents }, { index }) {
      let balance = 0;
      inTransaction(() => {
        balance = Number(pay.get(account, cents)?.value);
        return index;
      });
      return balance;
    },
  };
}

const [kind, id, peers = '', controlPort] = process.argv.slice(2);
const machine = kind === 'sqlite' || kind === 'batched' ? inSqlite(kind === 'batched') : inMemory();
const log = await openLog({
  id: Number(id),
  peers,
  data: 'data',
  machine,
  retainBytes: kind === 'retained' ? 2 ** 30 : undefined,
  clients: {
    check({ account, cents }: Payment) {
      if (typeof account !== 'string' || !Number.isSafeInteger(cents)) throw new Error('this is no payment');
      return true;
    },
    queries: { balance: (account: string) => balances.get(account) ?? 0 },
    entries: () => true,
    events: () => true,
  },
});
let count = 0;

serveLoad(
  {
    get isLeader() {
      return log.isLeader;
    },
    submit() {
      count += 1;
      const payment = {
        account: `account ${count % ACCOUNTS}`,
        cents: count % 500,
        reference: `invoice ${count} of this year`,
      };
      if (kind === 'rejections') return log.submit(payment).catch(ignoreRejection);
      if (kind === 'events' && count % TIMED_ONE_IN === 0)
        return log.submit({ ...payment, sentMs: sharedClockMs() });
      return kind === 'json' || kind === 'retained' || kind === 'events'
        ? log.submit(payment)
        : log.submit(payment, { id: randomUUID() });
    },
  },
  Number(controlPort),
);
