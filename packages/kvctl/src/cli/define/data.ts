/** The commands that work on data: keys, transactions, watches, leases, locks, history and journals. */
import { LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN } from '@kvd/protocol';
import { usage } from '../../errors.js';
import {
  flag,
  lease,
  leaseOf,
  many,
  maybe,
  number,
  numberOr,
  program,
  read,
  readOr,
  secondsAsMs,
  text,
} from '../option-kinds.js';
import { command, late, type Rows } from '../table.js';
import { ASKS, ASKS_KEYS, CHANGES, CHANGES_KEYS, READS, READS_KEYS } from './globals.js';
import { at, scratch } from './moment.js';

/** `log --last` holds this many revisions in memory. */
const LAST_MAX = 100_000;
const HOURS_MAX = 1_000_000;
const TIMES_MAX = 1_000_000;
const DEFAULT_LOCK_TTL = '10';

const keys = () => import('../../commands/kv.js');
const leases = () => import('../../commands/lease.js');
const locks = () => import('../../commands/lock.js');
const past = () => import('../../commands/history.js');
const journals = () => import('../../commands/journal.js');

const ttlOf = (given: string, name = '--ttl'): number =>
  secondsAsMs(name, given, LEASE_TTL_MS_MIN, LEASE_TTL_MS_MAX);
const key = text('the key');
const lockName = text('the name of the lock or the election');
const lockTtl = `free it this many seconds after this process died [${DEFAULT_LOCK_TTL}]`;
const leaseId = readOr('the number that lease grant printed', undefined, leaseOf);
const journal = text('the name of the journal');
const ENDED = 'Exits with 1 when the lease has ended.';

export const DATA: Rows = {
  'put <key> <value>': command({
    about: 'store a value',
    uses: CHANGES_KEYS,
    has: {
      key,
      value: text('the value; - reads it from stdin'),
      lease: lease('delete the key when this lease ends'),
      'keep-lease': flag('leave the key attached to the lease that it has'),
      ttl: read('delete the key after this many seconds', ttlOf),
      'if-absent': flag('store it only if there is no such key'),
      'if-revision': number('store it only if this revision changed the key last', 0),
    },
    more: 'Exits with 1 when a condition is false.',
    run: late(keys, 'put'),
  }),
  'get <keys..>': command({
    about: 'print values',
    uses: READS_KEYS,
    has: {
      keys: many('the key, or several'),
      revision: number('read the key as it was at this revision'),
      at: at('read the key as it was at this time, such as 2026-01-31T12:00:00Z'),
      raw: flag('print the bytes of the value alone: no line end after text, no escapes on a terminal'),
    },
    more: 'Exits with 1 when there is no such key, or one of several is missing.',
    run: late(keys, 'get'),
  }),
  'del [key]': command({
    about: 'delete a key, or all keys with a prefix',
    uses: CHANGES_KEYS,
    has: {
      key: maybe('the key'),
      prefix: maybe('delete all keys with this prefix'),
      'if-revision': number('delete it only if this revision changed the key last'),
    },
    more: 'Exits with 1 when the condition is false.',
    run: late(keys, 'del'),
  }),
  'scan [prefix]': command({
    about: 'list entries in the order of their keys',
    uses: READS_KEYS,
    has: {
      prefix: maybe('list keys with this prefix [all keys]'),
      from: maybe('begin at this key'),
      to: maybe('end before this key'),
      limit: number('print at most this many entries [all]', 0),
      reverse: flag('list the last key first'),
      revision: number('read the keys as they were at this revision'),
      at: at('read the keys as they were at this time, such as 2026-01-31T12:00:00Z'),
      'keys-only': flag('print no values'),
      count: flag('print only the number of entries'),
    },
    more: 'All entries are of one revision.',
    run: late(keys, 'scan'),
  }),
  'search <text>': command({
    about: 'find text in keys and values',
    uses: READS_KEYS,
    has: {
      text: text('the text'),
      prefix: maybe('search only keys with this prefix'),
      keys: flag('search only in keys'),
      values: flag('search only in values'),
      'ignore-case': flag('find the text in upper and lower case'),
      limit: number('print at most this many entries [all]'),
    },
    more: 'It prints the values around the text. Exits with 1 when nothing is found.',
    run: late(() => import('../../commands/search.js'), 'search'),
  }),
  'txn <file>': command({
    about: 'run a transaction written in JSON',
    uses: CHANGES_KEYS,
    has: { file: text('the transaction; - reads it from stdin') },
    more: 'docs/TRANSACTIONS.md describes the JSON. Exits with 1 when "if" is false and there is no "else".',
    run: late(() => import('../../commands/txn.js'), 'txn', 'file'),
  }),
  'watch [key] [program]': command({
    about: 'print changes of keys as they happen',
    uses: ASKS_KEYS,
    has: {
      key: maybe('watch this key [all keys]'),
      program,
      prefix: maybe('watch all keys with this prefix'),
      from: maybe('begin at this key'),
      to: maybe('end before this key'),
      'from-revision': number('begin at this revision, which may be in the past [now]'),
      previous: flag('show the previous value, too'),
      limit: number('end after this many events [never]'),
      'keep-going': flag('go on when the program fails'),
    },
    more: 'With a program (kvctl watch KEY -- CMD …) it runs that for each event.',
    run: late(() => import('../../commands/watch.js'), 'watch'),
  }),
  'lease grant <seconds>': command({
    about: 'create a lease and print its number',
    uses: ASKS,
    has: { seconds: readOr('end the lease when nobody renews it for this long', undefined, ttlOf) },
    more: 'kvctl put --lease attaches keys, which are deleted when the lease ends.',
    run: late(leases, 'leaseGrant', 'seconds'),
  }),
  'lease revoke <lease>': command({
    about: 'end a lease and delete its keys',
    uses: CHANGES,
    has: { lease: leaseId },
    run: late(leases, 'leaseRevoke', 'lease'),
  }),
  'lease keep-alive <lease>': command({
    about: 'renew a lease for its full time',
    uses: ASKS,
    has: { lease: leaseId },
    more: ENDED,
    run: late(leases, 'leaseKeepAlive', 'lease'),
  }),
  'lease show <lease>': command({
    about: 'show the time left and the keys of a lease',
    uses: READS,
    has: { lease: leaseId },
    more: ENDED,
    run: late(leases, 'leaseShow', 'lease'),
  }),
  'lease list': command({ about: 'list all leases', uses: READS, run: late(leases, 'leaseList') }),
  'lock <name> [program]': command({
    about: 'hold a lock while a program runs',
    uses: CHANGES_KEYS,
    has: {
      name: lockName,
      program,
      ttl: readOr(lockTtl, DEFAULT_LOCK_TTL, ttlOf),
      try: flag('exit with 1 when the lock is taken, instead of waiting'),
    },
    more: 'Without a program (kvctl lock NAME -- CMD …) it holds the lock until stdin closes.',
    run: late(locks, 'lock'),
  }),
  'elect <name> [value] [program]': command({
    about: 'become the leader, or print who it is',
    uses: [...READS_KEYS, ...CHANGES],
    form: ({ value }) => (value === undefined ? ['NAME', READS_KEYS] : ['NAME VALUE', CHANGES_KEYS]),
    has: {
      name: lockName,
      value: maybe('what others see of this leader, as an address'),
      program,
      ttl: read(lockTtl, ttlOf),
      observe: flag('without VALUE: print every new leader, too'),
    },
    more: 'With VALUE it waits until it is elected, and leads while the program runs (-- CMD …) or until stdin closes.',
    run: (context, { ttl, ...args }) => {
      if (args.value === undefined && ttl !== undefined)
        throw usage('--ttl goes with a VALUE to stand for election with');
      return late(locks, 'elect')(context, { ...args, ttl: ttl ?? ttlOf(DEFAULT_LOCK_TTL) });
    },
  }),
  'log [key]': command({
    about: 'show what was done to keys, and by whom',
    uses: READS_KEYS,
    has: {
      key: maybe('show the history of this key [all keys]'),
      prefix: maybe('show all keys with this prefix'),
      'from-revision': number('begin at this revision [the oldest kept]'),
      since: at('begin at this time, such as 2026-01-31T12:00:00Z', 'from-revision'),
      limit: number('print at most this many revisions, the oldest ones [all]'),
      last: number('print only this many revisions, the newest ones [all]', 1, LAST_MAX),
    },
    more: 'The oldest revision comes first.',
    run: late(past, 'log'),
  }),
  'blame <key>': command({
    about: 'show who set the value of a key, and why',
    uses: READS_KEYS,
    has: { key, all: flag('show every value that the history still has') },
    more: 'Exits with 1 when there is no such key, or its history is gone.',
    run: late(past, 'blame'),
  }),
  'explain [key]': command({
    about: 'tell how a change went through the replicas',
    uses: ASKS_KEYS,
    has: {
      key: maybe('explain the last change of this key'),
      slot: number('explain this slot of the log'),
      revision: number('explain what made this revision'),
      operation: maybe('explain the operation with this id'),
    },
    run: late(() => import('../../commands/explain.js'), 'explain'),
  }),
  'outcome [operation]': command({
    about: 'find out whether an operation was done',
    uses: ASKS_KEYS,
    form: ({ idempotencyKey }) =>
      idempotencyKey === undefined ? ['OPERATION', ASKS] : ['--idempotency-key', ASKS_KEYS],
    has: {
      operation: maybe('the id that the error named'),
      'idempotency-key': maybe('ask about the HTTP request with this Idempotency-Key'),
    },
    more: 'An operation that was not done by now never will be. Exits with 1 for that, 0 if it was done.',
    run: late(past, 'outcome'),
  }),
  'restore-keys [prefix]': command({
    about: 'put keys back as they were',
    uses: CHANGES_KEYS,
    has: {
      prefix: maybe('restore the keys with this prefix'),
      key: maybe('restore this key alone'),
      revision: number('as they were at this revision; kvctl log shows revisions'),
      at: at('as they were at this time, such as 2026-01-31T12:00:00Z; without the Z it is local'),
      archive: maybe('from this archive, with --revision or --at'),
      backup: maybe('from this backup'),
      scratch,
      'dry-run': flag('only show what would change'),
      'if-unchanged-since': number('leave keys alone that changed after this revision [now]'),
      'in-parts': flag('use several transactions if one is not enough'),
    },
    more: 'It is one transaction. Exits with 1 when somebody changes one of the keys meanwhile.',
    run: late(() => import('../../commands/restore.js'), 'restoreKeys'),
  }),
  'compact [revision]': command({
    about: 'delete old history, or set what is kept',
    uses: ASKS,
    has: {
      revision: number('delete the history up to this revision'),
      'keep-revisions': number('always keep this many revisions; 0: no such bound', 0),
      'keep-ms': number('always keep the history of this many milliseconds', 0),
      'keep-hours': number('always keep the history of this many hours', 0, HOURS_MAX),
      'keep-default': flag('keep as much as the options of kvd say, as if nothing had been set'),
    },
    run: late(past, 'compact'),
  }),
  'journal append <name> <value>': command({
    about: 'add an entry at the end, and print its number',
    uses: CHANGES_KEYS,
    has: { name: journal, value: text('the entry; - reads it from stdin') },
    more: 'The first entry makes the journal.',
    run: late(journals, 'journalAppend'),
  }),
  'journal read <name> [program]': command({
    about: 'print the entries in order',
    uses: ASKS,
    has: {
      name: journal,
      program,
      from: number('begin with this entry [the first that is there]'),
      follow: flag('go on with new entries as they come'),
      limit: number('end after this many entries [never]'),
      details: flag('print when each entry was made and by whom, too'),
    },
    more: 'With a program (kvctl journal read NAME -- CMD …) it runs that for each entry.',
    run: late(journals, 'journalRead'),
  }),
  'journal trim <name>': command({
    about: 'delete the first entries, or set how many are kept',
    uses: CHANGES,
    has: {
      name: journal,
      before: number('delete the entries with lower numbers'),
      'keep-entries': number('always keep this many entries; 0: no such bound', 0),
      'keep-hours': number('always keep the entries of this many hours; 0: no such bound', 0, HOURS_MAX),
    },
    more: 'The cluster deletes what neither bound covers. With both 0 it keeps everything.',
    run: late(journals, 'journalTrim'),
  }),
  'journal list': command({
    about: 'list all journals with their last numbers',
    uses: ASKS,
    run: late(journals, 'journalList'),
  }),
};

export const SCRIPTS: Rows = {
  'run <file>': command({
    about: 'run a script of operations',
    uses: [...READS_KEYS, ...CHANGES],
    has: {
      file: text('the script; - reads it from stdin'),
      repeat: numberOr('run it this many times in each worker [1]', 1, 1, TIMES_MAX),
      concurrency: numberOr('run it in this many workers at the same time [1]', 1, 1, TIMES_MAX),
      'keep-going': flag('go on after a failure'),
    },
    more: 'HELP in kvctl shell lists the operations.',
    run: late(() => import('../../commands/run.js'), 'run'),
  }),
  shell: command({
    about: 'type commands one by one',
    uses: [...READS_KEYS, ...CHANGES],
    more: 'Without a terminal it reads commands from stdin. HELP lists them.',
    run: async (context, _, { runCli }) => (await import('../../commands/shell.js')).shell(context, runCli),
  }),
};
