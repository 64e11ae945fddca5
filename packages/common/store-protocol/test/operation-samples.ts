/**
 * Samples of each transaction operation: its encoding, which never changes, and its JSON form. An operation without
 * samples is a compile error.
 */
import * as fc from 'fast-check';
import type { Operations, TxnOperation, TxnOperationResult } from '../src/operations/operations.js';
import { utf8 } from './frames.js';
import { entry, int64, ofType, record, uint, value } from './generators.js';

export interface Sample<Op, Result> {
  readonly operations: readonly {
    readonly operation: Op;
    /** The JSON form that users write, including the operation's name. Absent if there is none. */
    readonly json?: Readonly<Record<string, unknown>>;
    /** In hex. Spaces are ignored. */
    readonly bytes: string;
    /** The lowest cluster version whose commands may contain the operation. */
    readonly level: number;
  }[];
  readonly results: readonly { readonly result: Result; readonly json: unknown; readonly bytes: string }[];
  /** Generates any such operation on some of `keys`. The keys are short, so that operations collide. */
  readonly any: (keys: fc.Arbitrary<Uint8Array>) => fc.Arbitrary<Op>;
  readonly anyResult: fc.Arbitrary<Result>;
}

export type AnySample = Sample<TxnOperation, TxnOperationResult>;

const deletion = {
  results: [{ result: { type: 'deleted', deleted: 2 }, json: { deleted: 2 }, bytes: '92 03 02' }],
  anyResult: record({ type: ofType('deleted'), deleted: uint }),
} as const;
const a = utf8('a');

const groupedJob = {
  queue: 'q',
  data: utf8('1'),
  id: '',
  delayMs: 0,
  attempts: 3,
  backoffMs: 1000,
  terms: { priority: 999_998, startMs: 0, attemptTimeoutMs: 0, keepMs: 0 },
  group: 'g',
  maxBackoffMs: null,
};
const groupedJobJson = { queue: 'q', data: 1, priority: 999_998, group: 'g' };
const GROUPED_JOB_BYTES = 'a171 c40131 a0 00 03 cd03e8 01 00 00 00 a167 c0';
const trace = { traceparent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`, tracestate: 'k=v' };
const TRACE_BYTES = `92 d937${Buffer.from(trace.traceparent).toString('hex')} a36b3d76`;
const wait = { queue: 'q', id: 'i', claim: 7, name: 'n' };
const WAIT_BYTES = '94 a171 a169 07 a16e';
const anyJob = { queue: fc.constantFrom('a', 'b'), id: fc.constantFrom('x', 'order/17') };
const anyName = fc.constantFrom('go', 'ü/1');
const anyWait = record({ ...anyJob, claim: uint, name: anyName });
const waitAdded = {
  results: [{ result: { type: 'wait-added', added: true }, json: { wait: true }, bytes: '92 0a c3' }],
  anyResult: record({ type: ofType('wait-added'), added: fc.boolean() }),
} as const;

const theJob = { queue: 'q', id: 'i', required: true };
const theAttempt = { ...theJob, claim: 7, byWorker: false };
const attemptJson = { queue: 'q', id: 'i', claim: 7 };
const anyChange = { ...anyJob, required: fc.boolean() };
const anyAttempt = { ...anyChange, claim: uint, byWorker: fc.boolean() };
const jobChanged = {
  results: [
    {
      result: { type: 'job-changed', state: 'running', isUnchanged: true },
      json: { jobState: 'running' },
      bytes: '94 0b 03 00 c3',
    },
    {
      result: { type: 'job-changed', state: 'delayed' },
      json: { jobState: 'delayed' },
      bytes: '94 0b 02 00 c2',
    },
    {
      result: { type: 'job-changed', state: 'removed' },
      json: { jobState: 'removed' },
      bytes: '94 0b 07 00 c2',
    },
    { result: { type: 'job-changed', state: null }, json: { jobState: null }, bytes: '94 0b c0 00 c2' },
    {
      result: { type: 'job-changed', state: 'done', unreadSignals: 2 },
      json: { jobState: 'done', unreadSignals: 2 },
      bytes: '94 0b 05 02 c2',
    },
  ],
  anyResult: record({
    type: ofType('job-changed'),
    state: fc.constantFrom(null, 'done', 'failed', 'removed'),
  }),
} as const;

export const SAMPLES: {
  readonly [Type in keyof Operations]: Sample<Operations[Type][0], Operations[Type][1]>;
} = {
  put: {
    operations: [
      {
        operation: { type: 'put', key: a, value: utf8('1'), lease: 9 },
        json: { put: { key: 'a', value: '1', lease: '9' } },
        bytes: '94 01 c40161 c40131 09',
        level: 0,
      },
      {
        operation: { type: 'put', key: a, value: utf8('1'), lease: 0, keepLease: true },
        json: { put: { key: 'a', value: '1', keepLease: true } },
        bytes: '93 06 c40161 c40131',
        level: 1,
      },
      {
        operation: { type: 'put', key: a, value: utf8(''), lease: 7, keeps: { value: true, lease: false } },
        bytes: '95 0b c40161 c400 07 92c3c2',
        level: 6,
      },
    ],
    results: [{ result: { type: 'put' }, json: { put: true }, bytes: '91 01' }],
    any: (key) => record({ type: ofType('put'), key, value, lease: uint }),
    anyResult: record({ type: ofType('put') }),
  },
  add: {
    operations: [
      {
        operation: { type: 'add', key: a, delta: -12n },
        json: { add: { key: 'a', delta: -12 } },
        bytes: '93 02 c40161 a32d3132',
        level: 0,
      },
    ],
    results: [{ result: { type: 'added', value: 5n }, json: { add: '5' }, bytes: '92 02 a135' }],
    any: (key) => record({ type: ofType('add'), key, delta: int64 }),
    anyResult: record({ type: ofType('added'), value: int64 }),
  },
  delete: {
    operations: [
      {
        operation: { type: 'delete', key: a },
        json: { delete: { key: 'a' } },
        bytes: '92 03 c40161',
        level: 0,
      },
    ],
    any: (key) => record({ type: ofType('delete'), key }),
    ...deletion,
  },
  'delete-range': {
    operations: [
      {
        operation: { type: 'delete-range', from: a, to: utf8('c') },
        json: { deleteRange: { from: 'a', to: 'c' } },
        bytes: '93 04 c40161 c40163',
        level: 0,
      },
      {
        operation: { type: 'delete-range', from: a, to: utf8('b') },
        json: { deletePrefix: { prefix: 'a' } },
        bytes: '93 04 c40161 c40162',
        level: 0,
      },
    ],
    any: (from) =>
      record({ type: ofType('delete-range'), from, to: fc.oneof(from, fc.constant(new Uint8Array())) }),
    ...deletion,
  },
  append: {
    operations: [
      {
        operation: { type: 'append', journal: 'j', value: utf8('1') },
        json: { append: { journal: 'j', value: '1' } },
        bytes: '93 07 a16a c40131',
        level: 5,
      },
      {
        operation: { type: 'append', journal: 'j', value: utf8('1'), ifLast: 3 },
        bytes: '94 25 a16a c40131 03',
        level: 9,
      },
    ],
    results: [{ result: { type: 'appended', index: 3 }, json: { append: 3 }, bytes: '92 05 03' }],
    any: () => record({ type: ofType('append'), journal: fc.constantFrom('a', 'b'), value }),
    anyResult: record({ type: ofType('appended'), index: uint }),
  },
  get: {
    operations: [
      { operation: { type: 'get', key: a }, json: { get: { key: 'a' } }, bytes: '92 05 c40161', level: 0 },
    ],
    results: [
      { result: { type: 'entry', entry: null }, json: { get: null }, bytes: '92 04 c0' },
      {
        result: {
          type: 'entry',
          entry: { key: a, value: utf8('1'), createRevision: 3, modRevision: 4, version: 2, lease: 0 },
        },
        json: { get: { key: 'a', value: '1', createRevision: 3, modRevision: 4, version: 2 } },
        bytes: '92 04 96 c40161 c40131 03 04 02 00',
      },
    ],
    any: (key) => record({ type: ofType('get'), key }),
    anyResult: record({ type: ofType('entry'), entry: fc.option(entry) }),
  },
  enqueue: {
    operations: [
      {
        operation: { type: 'enqueue', ...groupedJob, named: {}, identity: 'k', trace },
        bytes: `dc0010 29 ${GROUPED_JOB_BYTES} 90 a16b ${TRACE_BYTES}`,
        level: 13,
      },
      {
        operation: { type: 'enqueue', ...groupedJob, named: {}, identity: 'k' },
        bytes: `9f 28 ${GROUPED_JOB_BYTES} 90 a16b`,
        level: 13,
      },
      {
        operation: { type: 'enqueue', ...groupedJob, named: {}, trace },
        bytes: `9f 22 ${GROUPED_JOB_BYTES} 90 ${TRACE_BYTES}`,
        level: 8,
      },
      {
        operation: { type: 'enqueue', ...groupedJob, named: { jitter: 0.25, keepFailedMs: 9 } },
        json: { enqueue: { ...groupedJobJson, jitter: 0.25, keepFailedMs: 9 } },
        bytes: `9e 15 ${GROUPED_JOB_BYTES} 94 a66a6974746572 ce0003d090 d90c6b6565704661696c65644d73 09`,
        level: 8,
      },
      {
        operation: {
          type: 'enqueue',
          queue: 'q',
          data: utf8('[1]'),
          id: '',
          delayMs: 0,
          attempts: 3,
          backoffMs: 1000,
        },
        json: { enqueue: { queue: 'q', data: [1] } },
        bytes: '97 08 a171 c4035b315d a0 00 03 cd03e8',
        level: 5,
      },
      {
        operation: {
          type: 'enqueue',
          queue: 'q',
          data: utf8('null'),
          id: 'i',
          delayMs: 9,
          attempts: 1,
          backoffMs: 0,
        },
        json: { enqueue: { queue: 'q', data: null, id: 'i', delayMs: 9, attempts: 1, backoffMs: 0 } },
        bytes: '97 08 a171 c4046e756c6c a169 09 01 00',
        level: 5,
      },
      {
        operation: {
          type: 'enqueue',
          queue: 'q',
          data: utf8('1'),
          id: '',
          delayMs: 0,
          attempts: 3,
          backoffMs: 1000,
          terms: { priority: 999_998, startMs: 4, attemptTimeoutMs: 5, keepMs: 6 },
        },
        json: {
          enqueue: { queue: 'q', data: 1, priority: 999_998, startMs: 4, attemptTimeoutMs: 5, keepMs: 6 },
        },
        bytes: '9b 09 a171 c40131 a0 00 03 cd03e8 01 04 05 06',
        level: 6,
      },
      {
        operation: { type: 'enqueue', ...groupedJob },
        json: { enqueue: groupedJobJson },
        bytes: `9d 0e ${GROUPED_JOB_BYTES}`,
        level: 7,
      },
    ],
    results: [
      {
        result: { type: 'enqueued', id: 'i', added: true },
        json: { enqueue: { id: 'i', added: true } },
        bytes: '93 06 a169 c3',
      },
    ],
    any: () =>
      record({
        type: ofType('enqueue'),
        queue: fc.constantFrom('a', 'b'),
        data: fc.json({ maxDepth: 1 }).map(utf8),
        id: fc.constantFrom('', 'x', 'order/17'),
        delayMs: fc.nat(100_000),
        attempts: fc.integer({ min: 1, max: 100 }),
        backoffMs: fc.nat(100_000),
      }),
    anyResult: record({
      type: ofType('enqueued'),
      id: fc.constantFrom('1', 'order/17'),
      added: fc.boolean(),
    }),
  },
  'move-job': {
    operations: [
      {
        operation: {
          type: 'move-job',
          queue: 'q',
          id: 'i',
          to: 'done',
          claim: 7,
          delayMs: 0,
          keepMs: 5,
          value: utf8('[1]'),
        },
        bytes: '98 0a a171 a169 04 07 00 05 c4035b315d',
        level: 6,
      },
      {
        operation: {
          type: 'move-job',
          queue: 'q',
          id: 'i',
          to: 'suspended',
          claim: 7,
          delayMs: 0,
          keepMs: 0,
          value: utf8(''),
        },
        bytes: '98 0f a171 a169 05 07 00 00 c400',
        level: 7,
      },
    ],
    results: [{ result: { type: 'job-moved', moved: true }, json: { moveJob: true }, bytes: '92 07 c3' }],
    any: () =>
      record({
        type: ofType('move-job'),
        queue: fc.constantFrom('a', 'b'),
        id: fc.constantFrom('x', 'order/17'),
        to: fc.constantFrom('waiting', 'delayed', 'failed', 'done'),
        claim: uint,
        delayMs: fc.nat(100_000),
        keepMs: fc.nat(100_000),
        value: fc.json({ maxDepth: 1 }).map(utf8),
      }),
    anyResult: record({ type: ofType('job-moved'), moved: fc.boolean() }),
  },
  'signal-job': {
    operations: [
      {
        operation: { type: 'signal-job', queue: 'q', id: 'i', name: 'n', data: utf8('null') },
        json: { signal: { queue: 'q', id: 'i', name: 'n' } },
        bytes: '95 10 a171 a169 a16e c4046e756c6c',
        level: 7,
      },
    ],
    results: [
      { result: { type: 'job-signaled', signaled: true }, json: { signal: true }, bytes: '92 08 c3' },
    ],
    any: () =>
      record({
        type: ofType('signal-job'),
        ...anyJob,
        name: anyName,
        data: fc.json({ maxDepth: 1 }).map(utf8),
      }),
    anyResult: record({ type: ofType('job-signaled'), signaled: fc.boolean() }),
  },
  'complete-job': {
    operations: [
      {
        operation: {
          type: 'complete-job',
          ...theAttempt,
          result: utf8('1'),
          resultError: '',
          defaultKeepMs: 0,
          ifSignalsRead: true,
        },
        json: { complete: { ...attemptJson, result: 1, ifSignalsRead: true } },
        bytes: '9a 17 a171 a169 c3 07 c2 c40131 a0 00 c3',
        level: 8,
      },
    ],
    any: () =>
      record({
        type: ofType('complete-job'),
        ...anyAttempt,
        result: value,
        resultError: anyName,
        defaultKeepMs: fc.nat(100_000),
        ifSignalsRead: fc.boolean(),
      }),
    ...jobChanged,
  },
  'fail-job': {
    operations: [
      {
        operation: { type: 'fail-job', ...theAttempt, error: utf8('"e"'), permanent: false, cause: '' },
        json: { fail: { ...attemptJson, error: 'e' } },
        bytes: '99 18 a171 a169 c3 07 c2 c403226522 c2 a0',
        level: 8,
      },
      {
        operation: {
          type: 'fail-job',
          ...theAttempt,
          error: utf8('"e"'),
          permanent: true,
          cause: '',
          isCanceled: true,
        },
        bytes: '9a 27 a171 a169 c3 07 c2 c403226522 c3 a0 c3',
        level: 13,
      },
    ],
    any: () =>
      record({
        type: ofType('fail-job'),
        ...anyAttempt,
        error: value,
        permanent: fc.boolean(),
        cause: anyName,
      }),
    ...jobChanged,
  },
  'release-job': {
    operations: [
      {
        operation: { type: 'release-job', ...theAttempt, delayMs: 5 },
        json: { release: { ...attemptJson, delayMs: 5 } },
        bytes: '97 19 a171 a169 c3 07 c2 05',
        level: 8,
      },
    ],
    any: () => record({ type: ofType('release-job'), ...anyAttempt, delayMs: fc.nat(100_000) }),
    ...jobChanged,
  },
  'suspend-job': {
    operations: [
      {
        operation: { type: 'suspend-job', ...theAttempt, cached: null },
        bytes: '97 1a a171 a169 c3 07 c2 c0',
        level: 8,
      },
      {
        operation: { type: 'suspend-job', ...theAttempt, cached: { seenSequence: 9, recheckMs: 5 } },
        bytes: '97 1a a171 a169 c3 07 c2 92 09 05',
        level: 8,
      },
    ],
    any: () =>
      record({
        type: ofType('suspend-job'),
        ...anyAttempt,
        cached: fc.option(record({ seenSequence: uint, recheckMs: fc.nat(100_000) })),
      }),
    ...jobChanged,
  },
  'resume-job': {
    operations: [
      { operation: { type: 'resume-job', ...theJob, claim: 7 }, bytes: '95 1f a171 a169 c3 07', level: 8 },
    ],
    any: () => record({ type: ofType('resume-job'), ...anyChange, claim: uint }),
    ...jobChanged,
  },
  'request-cancel': {
    operations: [
      {
        operation: { type: 'request-cancel', ...theJob },
        json: { requestCancel: { queue: 'q', id: 'i' } },
        bytes: '94 20 a171 a169 c3',
        level: 8,
      },
      {
        operation: { type: 'request-cancel', ...theJob, isFinal: true },
        bytes: '95 26 a171 a169 c3 c3',
        level: 10,
      },
    ],
    any: () => record({ type: ofType('request-cancel'), ...anyChange }),
    ...jobChanged,
  },
  'retry-job': {
    operations: [
      {
        operation: { type: 'retry-job', ...theJob, required: false },
        json: { retry: { queue: 'q', id: 'i', required: false } },
        bytes: '94 1b a171 a169 c2',
        level: 8,
      },
    ],
    any: () => record({ type: ofType('retry-job'), ...anyChange }),
    ...jobChanged,
  },
  'run-job-now': {
    operations: [
      {
        operation: { type: 'run-job-now', ...theJob },
        json: { runNow: { queue: 'q', id: 'i' } },
        bytes: '94 1c a171 a169 c3',
        level: 8,
      },
    ],
    any: () => record({ type: ofType('run-job-now'), ...anyChange }),
    ...jobChanged,
  },
  'remove-job': {
    operations: [
      {
        operation: { type: 'remove-job', ...theJob, state: 'ended', addedByRevision: 9 },
        bytes: '96 1d a171 a169 c3 07 09',
        level: 8,
      },
      {
        operation: { type: 'remove-job', ...theJob, state: 'ended', addedByRevision: 9, force: true },
        bytes: '97 2b a171 a169 c3 07 09 c3',
        level: 14,
      },
    ],
    any: () =>
      record({
        type: ofType('remove-job'),
        ...anyChange,
        state: fc.constantFrom('any', 'ended', 'failed'),
        addedByRevision: fc.option(uint),
      }),
    ...jobChanged,
  },
  'record-step': {
    operations: [
      {
        operation: {
          type: 'record-step',
          ...theAttempt,
          name: utf8('"n"'),
          result: utf8('1'),
          replaces: false,
          event: utf8('{}'),
          resetsAttempts: true,
        },
        bytes: '9b 1e a171 a169 c3 07 c2 c403226e22 c40131 c2 c4027b7d c3',
        level: 8,
      },
    ],
    results: [{ result: { type: 'step-recorded', recorded: true }, json: { step: true }, bytes: '92 0c c3' }],
    any: () =>
      record({
        type: ofType('record-step'),
        ...anyAttempt,
        name: value,
        result: value,
        replaces: fc.boolean(),
        event: value,
        resetsAttempts: fc.boolean(),
      }),
    anyResult: record({ type: ofType('step-recorded'), recorded: fc.boolean() }),
  },
  'cancel-job': {
    operations: [
      {
        operation: { type: 'cancel-job', queue: 'q', id: 'i' },
        json: { cancel: { queue: 'q', id: 'i' } },
        bytes: '93 11 a171 a169',
        level: 7,
      },
      {
        operation: { type: 'cancel-job', queue: 'q', id: 'i', force: true },
        json: { cancel: { queue: 'q', id: 'i', force: true } },
        bytes: '94 2a a171 a169 c3',
        level: 14,
      },
    ],
    results: [
      { result: { type: 'job-canceled', canceled: true }, json: { cancel: true }, bytes: '92 09 c3' },
    ],
    any: () => record({ type: ofType('cancel-job'), ...anyJob }),
    anyResult: record({ type: ofType('job-canceled'), canceled: fc.boolean() }),
  },
  'add-wait': {
    operations: [
      {
        operation: { type: 'add-wait', wait, signal: 's', timeoutMs: null },
        json: { wait: { ...wait, signal: 's' } },
        bytes: `94 12 ${WAIT_BYTES} a173 c0`,
        level: 7,
      },
    ],
    any: () =>
      record({
        type: ofType('add-wait'),
        wait: anyWait,
        signal: fc.option(anyName),
        timeoutMs: fc.option(fc.nat(100_000)),
      }),
    ...waitAdded,
  },
  'withdraw-wait': {
    operations: [
      {
        operation: { type: 'withdraw-wait', wait, signal: 's', reopens: false },
        bytes: `94 21 ${WAIT_BYTES} a173 c2`,
        level: 8,
      },
    ],
    results: [
      { result: { type: 'wait-withdrawn', withdrawn: true }, json: { withdraw: true }, bytes: '92 0d c3' },
    ],
    any: () =>
      record({
        type: ofType('withdraw-wait'),
        wait: anyWait,
        signal: fc.option(anyName),
        reopens: fc.boolean(),
      }),
    anyResult: record({ type: ofType('wait-withdrawn'), withdrawn: fc.boolean() }),
  },
  'move-wait': {
    operations: [
      { operation: { type: 'move-wait', wait, before: null }, bytes: `93 24 ${WAIT_BYTES} c0`, level: 8 },
      { operation: { type: 'move-wait', wait, before: 5 }, bytes: `93 24 ${WAIT_BYTES} 05`, level: 8 },
    ],
    results: [{ result: { type: 'wait-moved', moved: true }, json: { moveWait: true }, bytes: '92 0e c3' }],
    any: () => record({ type: ofType('move-wait'), wait: anyWait, before: fc.option(uint) }),
    anyResult: record({ type: ofType('wait-moved'), moved: fc.boolean() }),
  },
  'call-job': {
    operations: [
      {
        operation: { type: 'call-job', wait, ...groupedJob, named: {}, trace },
        bytes: `dc0010 23 ${WAIT_BYTES} ${GROUPED_JOB_BYTES} 90 ${TRACE_BYTES}`,
        level: 8,
      },
      {
        operation: { type: 'call-job', wait, ...groupedJob },
        json: { call: { ...wait, child: groupedJobJson } },
        bytes: `9e 13 ${WAIT_BYTES} ${GROUPED_JOB_BYTES}`,
        level: 7,
      },
    ],
    any: () => anyWait.map((each) => ({ type: 'call-job', wait: each, ...groupedJob })),
    ...waitAdded,
  },
};
