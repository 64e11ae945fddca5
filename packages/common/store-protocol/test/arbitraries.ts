/** fast-check generators of everything that clients and replicas send each other. */
import { ERROR_CODES } from '@kvd/protocol';
import * as fc from 'fast-check';
import type {
  Command,
  CommandResult,
  Compare,
  Comparison,
  OperationOutcome,
  RangeCompare,
  TxnCommand,
} from '../src/commands/commands.js';
import { supports, versionOf } from '../src/capabilities.js';
import { clusterVersionOfTxn } from '../src/commands/txn-codec.js';
import type { Erasure, ErasureTarget } from '../src/erasure/erasures.js';
import { FEW_TXN_RANGES_MAX } from '../src/limits.js';
import { checkDisjoint } from '../src/operations/disjoint.js';
import type { TxnOperation, TxnOperationResult } from '../src/operations/operations.js';
import { bytes, entry, id, key, ofType, record, text, uint, value } from './generators.js';
import { type AnySample, SAMPLES } from './operation-samples.js';
import type { KvEvent, RevisionNote, WatchMessage } from '../src/requests/history.js';
import type { Lease, Response } from '../src/requests/responses.js';
import type { Request } from '../src/requests/requests.js';
import { encodeCommand } from '../src/commands/command-codec.js';

export { bytes, id, ofType, record, text, uint, value };

const journal = fc.constantFrom('a', 'orders', 'Größe: 1', 'x'.repeat(256));
export const identifier = bytes(16, 16).map((raw) => Buffer.from(raw).toString('hex'));

const origin = fc.oneof(
  fc.constant({ session: 0, sequence: 0, lowestUnanswered: 0 }),
  fc.tuple(id, fc.nat(100_000), fc.nat(100_000)).map(([session, a, b]) => ({
    session,
    sequence: Math.max(a, b) + 1,
    lowestUnanswered: Math.min(a, b) + 1,
  })),
);

const comparison = fc.constantFrom<Comparison>('=', '!=', '<', '>');

const compare: fc.Arbitrary<Compare> = fc.oneof(
  record({ target: ofType('exists'), key, exists: fc.boolean() }),
  record({ target: ofType('value'), key, comparison, value }),
  record({
    target: fc.constantFrom('version', 'create-revision', 'mod-revision', 'lease'),
    key,
    comparison,
    number: uint,
  }),
);

const rangeCompare: fc.Arbitrary<RangeCompare> = fc.oneof(
  record({ from: bytes(0, 40), to: bytes(0, 40), target: ofType('value'), comparison, value }),
  record({
    from: bytes(0, 40),
    to: bytes(0, 40),
    target: fc.constantFrom('version', 'create-revision', 'mod-revision', 'lease', 'count'),
    comparison,
    number: uint,
  }),
);

const SAMPLE_LIST: readonly AnySample[] = Object.values(SAMPLES);

export function operation(keys: fc.Arbitrary<Uint8Array>): fc.Arbitrary<TxnOperation> {
  return fc.oneof(...SAMPLE_LIST.map(({ any }) => any(keys)));
}

/** A list of operations that modifies no key twice. */
const branch: fc.Arbitrary<TxnOperation[]> = fc.array(operation(key), { maxLength: 6 }).map((operations) => {
  const chosen: TxnOperation[] = [];
  for (const one of operations) if (isDisjoint([...chosen, one])) chosen.push(one);
  return chosen;
});

function isDisjoint(operations: readonly TxnOperation[]): boolean {
  try {
    checkDisjoint(operations, FEW_TXN_RANGES_MAX);
    return true;
  } catch {
    return false;
  }
}

/** From capability `ranges` on, a decoded command has a list of ranges, even if it is empty. */
function asDecoded(txn: TxnCommand): TxnCommand {
  return supports(clusterVersionOfTxn(txn), 'ranges') ? { ...txn, ranges: [] } : txn;
}

const erasureTarget: fc.Arbitrary<ErasureTarget> = fc.oneof(
  record({ type: ofType('key'), key }),
  record({ type: ofType('prefix'), prefix: key }),
  record({ type: ofType('job'), queue: journal, id: fc.constantFrom('1', 'a/b%', 'Größe') }),
  record({ type: ofType('journal-entry'), journal, index: id }),
);

/** Times that a Date can hold. */
const wallMs = fc.integer({ min: 0, max: 8.64e15 });

export const erasure: fc.Arbitrary<Erasure> = record({
  id,
  revision: id,
  target: erasureTarget,
  erased: uint,
  principal: text,
  reason: text,
  wallMs,
  completedMs: fc.option(wallMs),
});

const mutation: fc.Arbitrary<Command> = fc.oneof(
  record({ type: ofType('put'), origin, key, value }),
  record({ type: ofType('delete'), origin, key }),
  record({ type: ofType('delete-range'), origin, from: bytes(0, 40), to: bytes(0, 40) }),
  record({
    type: ofType('txn'),
    origin,
    compares: fc.array(compare, { maxLength: 4 }),
    success: branch,
    failure: branch,
  }).map(asDecoded),
  record({
    type: ofType('txn'),
    origin,
    compares: fc.array(compare, { maxLength: 2 }),
    ranges: fc.array(rangeCompare, { minLength: 1, maxLength: 8 }),
    success: branch,
    failure: branch,
  }),
  record({ type: ofType('lease-grant'), origin, ttlMs: fc.integer({ min: 100, max: 366 * 86_400_000 }) }),
  record({
    type: ofType('lease-grant'),
    origin,
    ttlMs: fc.integer({ min: 100, max: 366 * 86_400_000 }),
    id: fc.bigInt({ min: 1n, max: 2n ** 63n - 1n }),
    leftMs: fc.integer({ min: 1, max: 100 }),
  }),
  record({ type: ofType('lease-revoke'), origin, lease: uint }),
  record({ type: ofType('set-retention'), origin, keepRevisions: uint, keepMs: uint }),
  record({ type: ofType('keep-journal'), origin, journal, keepEntries: uint, keepMs: uint }),
  record({ type: ofType('erase'), origin, target: erasureTarget }),
);

const plainCommand: fc.Arbitrary<Command> = fc.oneof(
  { weight: 2, arbitrary: mutation },
  {
    weight: 1,
    arbitrary: fc.oneof(
      record({ type: ofType('open-session') }),
      record({ type: ofType('open-session'), principal: text.filter((name) => name !== '') }),
      record({ type: ofType('keep-alive'), session: uint }),
      record({ type: ofType('close-session'), session: uint }),
      record({ type: ofType('lease-keep-alive'), lease: uint }),
      record({ type: ofType('expire-leases'), leases: fc.array(uint, { maxLength: 256 }) }),
      record({ type: ofType('compact'), revision: uint }),
      record({ type: ofType('compact-programs'), revision: uint }),
      record({ type: ofType('complete-erasures'), through: uint }),
      record({
        type: ofType('guarded'),
        origin,
        historyFrom: uint,
        authRevision: uint,
        command: fc.oneof(
          record({ type: ofType('compact'), revision: uint }),
          mutation
            .filter((each) => each.type === 'txn' || each.type === 'lease-grant')
            .filter((each) => each.type !== 'txn' || clusterVersionOfTxn(each) <= versionOf('guards')),
        ),
      }),
      record({ type: ofType('outcome'), session: id, sequence: id }),
      record({ type: ofType('keyed-outcome'), idempotencyKey: bytes(1, 256) }),
    ),
  },
);

const noted: fc.Arbitrary<Command> = record({
  type: ofType('noted'),
  principal: text,
  reason: text,
  command: mutation.map(encodeCommand),
});

export const command: fc.Arbitrary<Command> = fc.oneof(
  { weight: 4, arbitrary: plainCommand },
  { weight: 1, arbitrary: noted },
  {
    weight: 1,
    arbitrary: record({
      type: ofType('keyed'),
      idempotencyKey: bytes(1, 256),
      command: fc.oneof(plainCommand, noted).map(encodeCommand),
    }),
  },
);

const operationResult: fc.Arbitrary<TxnOperationResult> = fc.oneof(
  ...SAMPLE_LIST.map(({ anyResult }) => anyResult),
);

const appliedResult: fc.Arbitrary<CommandResult> = fc.oneof(
  record({ type: ofType('put'), revision: uint }),
  record({ type: ofType('deleted'), revision: uint, deleted: uint }),
  record({ type: ofType('session'), session: uint }),
  record({ type: ofType('done') }),
  record({ type: ofType('erased'), id, revision: uint, erased: uint }),
  record({ type: ofType('applied'), revision: uint, lease: uint }),
  record({ type: ofType('error'), code: fc.constantFrom(...ERROR_CODES), message: text }),
  record({
    type: ofType('txn'),
    revision: uint,
    succeeded: fc.boolean(),
    results: fc.array(operationResult, { maxLength: 5 }),
  }),
  record({ type: ofType('lease'), lease: uint, ttlMs: uint }),
);

const outcome: fc.Arbitrary<OperationOutcome> = fc.oneof(
  record({ status: ofType('applied'), result: appliedResult }),
  record({ status: fc.constantFrom('never' as const, 'answered' as const, 'forgotten' as const) }),
);

export const result: fc.Arbitrary<CommandResult> = fc.oneof(
  { weight: 6, arbitrary: appliedResult },
  { weight: 1, arbitrary: record({ type: ofType('outcome'), outcome }) },
);

const consistency = fc.constantFrom('linearizable' as const, 'stale' as const);
const timeoutMs = fc.nat(3_600_000);

const range = { from: bytes(0, 40), to: bytes(0, 40) };
const position = record({ revision: uint, index: uint });

export const request: fc.Arbitrary<Request> = fc.oneof(
  record({ type: ofType('mutate'), timeoutMs, command: command.map(encodeCommand) }),
  record({ type: ofType('get'), timeoutMs, consistency, key, revision: uint }),
  record({
    type: ofType('scan'),
    timeoutMs,
    consistency,
    ...range,
    limit: uint,
    keysOnly: fc.boolean(),
    countOnly: fc.boolean(),
    revision: uint,
    reverse: fc.boolean(),
  }),
  record({ type: ofType('leases'), timeoutMs, consistency, lease: uint, after: uint }),
  record({
    type: ofType('journals'),
    timeoutMs,
    consistency,
    after: journal,
  }),
  record({ type: ofType('journal'), timeoutMs, consistency, journal, from: uint, limit: uint }),
  record({ type: ofType('history'), timeoutMs, consistency, ...range, start: position, limit: uint }),
  record({ type: ofType('erasures'), timeoutMs, after: uint, limit: uint }),
  record({
    type: ofType('queues'),
    timeoutMs,
    consistency,
    name: fc.constantFrom(null, 'mail'),
    after: journal,
  }),
);

export const watchRequest = record({ ...range, fromRevision: uint, previous: fc.boolean() });

const lease: fc.Arbitrary<Lease> = record({
  lease: uint,
  ttlMs: uint,
  remainingMs: uint,
  keys: fc.array(key, { maxLength: 4 }),
});

export const note: fc.Arbitrary<RevisionNote> = record({
  wallMs: uint,
  session: uint,
  sequence: uint,
  idempotencyKey: bytes(0, 256),
  principal: text,
  reason: text,
});

const event: fc.Arbitrary<KvEvent> = fc.oneof(
  record({ type: ofType('put'), entry, previous: fc.option(entry) }),
  record({ type: ofType('delete'), key, modRevision: uint, previous: fc.option(entry) }),
);
const events = fc.array(event, { maxLength: 4 });

export const watchMessage: fc.Arbitrary<WatchMessage> = fc.oneof(
  record({ type: ofType('created'), revision: uint }),
  record({ type: ofType('events'), previous: uint, revision: uint, more: fc.boolean(), events }),
  record({ type: ofType('progress'), revision: uint, behind: fc.boolean() }),
  record({
    type: ofType('ended'),
    code: fc.constantFrom(...ERROR_CODES),
    message: text,
    resumeRevision: uint,
  }),
);

export const response: fc.Arbitrary<Response> = fc.oneof(
  record({ type: ofType('result'), result }),
  record({
    type: ofType('erasures'),
    page: record({
      erasures: fc.array(erasure, { maxLength: 3 }),
      next: fc.option(id),
      members: fc.array(
        record({
          id,
          purgedThrough: fc.option(uint),
          waitingFor: text,
          quarantined: fc.array(text, { maxLength: 2 }),
        }),
        { maxLength: 3 },
      ),
    }),
  }),
  record({ type: ofType('entry'), entry: fc.option(entry), revision: uint }),
  record({
    type: ofType('page'),
    entries: fc.array(entry, { maxLength: 5 }),
    count: uint,
    next: fc.option(key),
    revision: uint,
  }),
  record({
    type: ofType('leases'),
    leases: fc.array(lease, { maxLength: 4 }),
    more: fc.boolean(),
    revision: uint,
  }),
  record({
    type: ofType('journal'),
    entries: fc.array(record({ index: uint, value, wallMs: uint, principal: text }), { maxLength: 3 }),
    last: uint,
    more: fc.boolean(),
    revision: uint,
  }),
  record({
    type: ofType('queues'),
    queues: fc.array(
      record({ name: journal, waiting: uint, delayed: uint, running: uint, suspended: uint, failed: uint }),
      { maxLength: 3 },
    ),
    more: fc.boolean(),
    revision: uint,
  }),
  record({
    type: ofType('journals'),
    journals: fc.array(record({ name: journal, last: uint, keepEntries: uint, keepMs: uint }), {
      maxLength: 3,
    }),
    more: fc.boolean(),
    revision: uint,
  }),
  record({
    type: ofType('history'),
    revisions: fc.array(record({ revision: uint, note, events }), { maxLength: 3 }),
    next: fc.option(position),
    revision: uint,
    compactRevision: uint,
  }),
  record({
    type: ofType('error'),
    code: fc.constantFrom(...ERROR_CODES),
    message: text,
    outcome: fc.constantFrom('not-done' as const, 'unknown' as const),
  }),
);

export const clientHello = record({
  type: ofType('client-hello'),
  protocolVersion: fc.constant(1),
  clusterId: fc.oneof(fc.constant(''), identifier),
  name: text,
});

export const welcome = record({
  type: ofType('welcome'),
  protocolVersion: fc.constant(1),
  clusterId: fc.oneof(fc.constant(''), identifier),
  replicaId: id,
  leaderId: fc.nat(9),
  members: fc.array(
    record({
      id,
      address: text,
      role: fc.constantFrom(...(['voter', 'learner', 'witness'] as const)),
      site: fc.constantFrom('', 'berlin'),
    }),
    { maxLength: 9 },
  ),
  isCatchingUp: fc.boolean(),
});
