/** The schemas of a transaction and its results (txn-json.ts and the files in operations/ of @kvd/store-protocol). */
import { JOB_DELAY_MS_MAX, TXN_COMPARES_MAX, TXN_OPERATIONS_MAX } from '@kvd/store-protocol';
import {
  anyJson,
  arrayOf,
  boolean,
  bytes,
  closedObject,
  component,
  integer,
  nullable,
  object,
  oneProperty,
  string,
} from '../json-schema.js';
import { ENTRY, KEY, leaseId, PUT_EXPIRY, VALUE } from './common.js';
import { ADDED_JOB, JOB_OPTION_FIELDS } from './job.js';

const PREFIX = bytes('prefix', 'All keys with this prefix, which must not be empty.');
const RANGE = {
  ...bytes('from', 'The first key of the range. Empty: no lower bound.'),
  ...bytes('to', 'The exclusive end of the range. Omit it for no upper bound.'),
};
const INT64 = { ...string('A signed 64-bit integer.'), pattern: '^-?[0-9]+$' };

const CONDITION = component(
  'Condition',
  'Selects a `key`, a `prefix`, or a range (`from`, `to`), and tests exactly one property. A condition on several ' +
    'keys holds if it holds for each of them that exists.',
  closedObject(
    {},
    {
      ...KEY,
      ...PREFIX,
      ...RANGE,
      exists: boolean('Whether the key exists. Only for one key, and without `op`.'),
      ...VALUE,
      version: integer(),
      createRevision: integer(),
      modRevision: integer(),
      lease: { anyOf: [leaseId('A lease id.'), integer('A lease id, or 0 for no lease.')] },
      count: integer('The number of keys. Only for a prefix or a range.'),
      // Not an enum, because generators cannot derive identifiers from these values.
      op: { ...string('The comparison: `=` (the default), `!=`, `<` or `>`.'), pattern: '^(=|!=|<|>)$' },
    },
  ),
);

const JOB = { queue: string(), id: string() };
const REQUIRED = {
  required: boolean(
    "Whether the transaction fails if the job's state does not allow the change. Default: true.",
  ),
};
const ATTEMPT = { ...REQUIRED, claim: integer('Only if the job is running under this claim.') };
const WAIT = {
  ...JOB,
  claim: integer('Only if the job is running under this claim. 0 matches any claim.'),
  name: string('The name of the wait. A wait that the job already has is not added again.'),
};
const ENQUEUE = component(
  'TxnEnqueue',
  'Adds a job to a queue.',
  closedObject({ queue: string(), data: anyJson('The data of the job.') }, JOB_OPTION_FIELDS),
);

export const OPERATION = component(
  'TxnOperation',
  'One operation of a transaction. It has exactly one of these properties.',
  oneProperty({
    get: component('TxnGet', 'Reads a key.', closedObject({}, KEY)),
    put: component(
      'TxnPut',
      'Stores a value.',
      closedObject(
        {},
        {
          ...KEY,
          ...VALUE,
          lease: leaseId('Attach the key to this lease.'),
          keepLease: boolean('Keep the current lease or expiry time of the key.'),
          ...PUT_EXPIRY,
        },
      ),
    ),
    add: component(
      'TxnAdd',
      'Adds to a value that is a decimal integer. An absent key counts as 0.',
      closedObject({ delta: { anyOf: [{ type: 'integer', format: 'int64' }, INT64] } }, KEY),
    ),
    delete: component('TxnDelete', 'Deletes a key.', closedObject({}, KEY)),
    deletePrefix: component('TxnDeletePrefix', 'Deletes all keys with a prefix.', closedObject({}, PREFIX)),
    deleteRange: component('TxnDeleteRange', 'Deletes the keys of a range.', closedObject({}, RANGE)),
    append: component(
      'TxnAppend',
      'Appends an entry to a journal.',
      closedObject({ journal: string() }, VALUE),
    ),
    enqueue: ENQUEUE,
    signal: component(
      'TxnSignal',
      'Sends a signal to a job.',
      closedObject(
        { ...JOB, name: string('The name of the signal.') },
        { data: anyJson('The data of the signal.') },
      ),
    ),
    cancel: component(
      'TxnCancel',
      'Cancels a job and its child jobs.',
      closedObject(JOB, { force: boolean('Also if a compensation is due, which then never runs.') }),
    ),
    wait: component(
      'TxnWait',
      'Makes a running job wait for a signal, for a time, or for whichever comes first.',
      closedObject(WAIT, {
        signal: string('The name of the signal.'),
        timeoutMs: integer('The wait ends after this many ms at the latest.', 0, JOB_DELAY_MS_MAX),
      }),
    ),
    call: component(
      'TxnCall',
      'Adds a child job, and makes a running job wait for its end.',
      closedObject({ ...WAIT, child: ENQUEUE }),
    ),
    complete: component(
      'TxnComplete',
      'Completes a running job.',
      closedObject(JOB, { ...ATTEMPT, result: anyJson('The result of the job.') }),
    ),
    fail: component(
      'TxnFail',
      'Fails the attempt of a running job, which is retried after its backoff if it has attempts left.',
      closedObject(JOB, {
        ...ATTEMPT,
        error: string('The error of the attempt.'),
        permanent: boolean('Fail the job without further attempts.'),
      }),
    ),
    release: component(
      'TxnRelease',
      'Returns a running job to its queue without using an attempt.',
      closedObject(JOB, {
        ...ATTEMPT,
        delayMs: integer('The time until it may start again, in ms.', 0, JOB_DELAY_MS_MAX),
      }),
    ),
    retry: component('TxnRetry', 'Gives a failed job all its attempts again.', closedObject(JOB, REQUIRED)),
    runNow: component(
      'TxnRunNow',
      'Ends the delay of a job, or its earliest sleep.',
      closedObject(JOB, REQUIRED),
    ),
    requestCancel: component(
      'TxnRequestCancel',
      'Asks an unfinished job to cancel itself.',
      closedObject(JOB, REQUIRED),
    ),
  }),
);

const BRANCH = { ...arrayOf(OPERATION), maxItems: TXN_OPERATIONS_MAX };
export const TRANSACTION = component(
  'Transaction',
  'Runs the operations of `then` if all conditions of `if` hold, and otherwise those of `else`.',
  // oxlint-disable-next-line unicorn/no-thenable -- `then` is a field of the JSON format.
  closedObject({}, { if: { ...arrayOf(CONDITION), maxItems: TXN_COMPARES_MAX }, then: BRANCH, else: BRANCH }),
);

export const OPERATION_RESULTS = arrayOf(
  component(
    'TxnOperationResult',
    'The result of one operation. It has one of these properties.',
    object(
      {},
      {
        get: nullable(ENTRY),
        put: boolean('Always true.'),
        add: { ...INT64, description: 'The sum.' },
        deleted: integer('The number of deleted keys.'),
        append: integer('The index of the new journal entry.'),
        enqueue: ADDED_JOB,
        jobState: nullable(
          string(
            'For `complete`, `fail`, `release`, `retry`, `runNow` and `requestCancel`: the new state, or null.',
          ),
        ),
        signal: boolean('False if the job does not exist, or is done.'),
        cancel: boolean('False if the job does not exist, or is done.'),
        wait: boolean(
          'For `wait` and `call`: false if the job already has the wait, or is not running under the claim.',
        ),
      },
    ),
  ),
  'One result for each operation of the branch that ran.',
);
