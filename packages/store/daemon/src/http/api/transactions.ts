/** Declares the routes for transactions and the outcomes of writes. */
import { readTxnJson } from '@kvd/store-protocol';
import { json } from '../openapi/content.js';
import { ERROR } from '../openapi/errors.js';
import {
  boolean,
  bytes,
  component,
  enumOf,
  integer,
  object,
  oneProperty,
  string,
} from '../openapi/json-schema.js';
import { TIMEOUT_HEADER, TRACE_HEADERS, WRITE_HEADERS } from '../openapi/parameters.js';
import { leaseId, WRITE_REVISION } from '../openapi/schemas/common.js';
import { OPERATION_RESULTS, TRANSACTION } from '../openapi/schemas/transaction.js';
import { jsonBody, protocolBody, TXN_FORMAT } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { postOutcome, postTxn } from '../routes/kv/txn-routes.js';

const TXN_FIELDS = {
  revision: WRITE_REVISION,
  succeeded: boolean('Whether all conditions held.'),
  results: OPERATION_RESULTS,
};
const TXN_RESULT = component('TxnResult', 'The result of a transaction.', object(TXN_FIELDS));

const OUTCOME_REQUEST = component(
  'OutcomeRequest',
  'Names either an `idempotencyKey` or an `operation`.',
  oneProperty({
    ...bytes('idempotencyKey', 'The `Idempotency-Key` of the write.'),
    operation: string('The operation id of the write, such as `65536.7`.'),
  }),
);
const OUTCOME = component(
  'Outcome',
  'What became of a write. If it was `applied`, either its `result` or its `error` is included.',
  object(
    {
      status: enumOf(
        ['applied', 'answered', 'never', 'forgotten'],
        '`answered`: it was applied, and its client has received the result. `never`: it was not applied, and never ' +
          'will be. `forgotten`: the cluster no longer knows, and will not apply it anymore.',
      ),
    },
    {
      result: component(
        'WriteResult',
        'The result of any write. The properties depend on the kind of write.',
        object(
          {},
          {
            ...TXN_FIELDS,
            deleted: integer(),
            id: integer('The number of an erasure.'),
            erased: integer(),
            lease: leaseId('A lease id.'),
            ttlMs: integer(),
          },
        ),
      ),
      error: ERROR,
    },
  ),
);

export const TRANSACTION_ROUTES: Routes = {
  'POST /v1/txn': withBody({
    operationId: 'runTransaction',
    tag: 'transactions',
    summary: 'Run a transaction',
    description: 'The status is 200 even if a condition is false, and `succeeded` says which branch ran.',
    headers: { ...WRITE_HEADERS, ...TRACE_HEADERS },
    body: protocolBody(
      'The transaction. It must have at least one operation.',
      TRANSACTION,
      readTxnJson,
      TXN_FORMAT,
    ),
    responses: { 200: json('One of the two branches ran.', TXN_RESULT) },
    errors: { 404: 'A lease does not exist.', 409: 'The value to add to is not an integer.' },
    handler: postTxn,
  }),
  'POST /v1/outcome': withBody({
    operationId: 'resolveOutcome',
    tag: 'transactions',
    summary: 'Find out whether a write was applied',
    description:
      'A write that has not been applied yet is canceled, so the answer is final. Some requests store their ' +
      '`Idempotency-Key` last: taking a job, clearing a queue, retrying all jobs, compacting, and changing the ' +
      'members. For these, `never` means only that they did not finish, so repeat them instead of asking.',
    headers: TIMEOUT_HEADER,
    body: jsonBody('The write.', OUTCOME_REQUEST),
    responses: {
      200: json(
        'The outcome of the write. If it was `applied`, its `result` or its `error` is included.',
        OUTCOME,
      ),
    },
    handler: postOutcome,
  }),
};
