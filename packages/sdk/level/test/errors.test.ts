/** Tests how client errors are mapped to the errors that Level users see. */
import { ERRORS, type ErrorCode, KvdError } from '@kvd/client';
import t from 'tap';
import { KvdLevel } from '../src/database.js';
import { LevelError, toLevelError } from '../src/errors.js';

function codeOf(error: unknown, signal?: AbortSignal): string {
  const mapped = toLevelError(error, signal);
  return mapped instanceof LevelError ? mapped.code : 'none';
}

t.test('each client error maps to a Level error code, with the client error as its cause', async (t) => {
  const codes = Object.fromEntries(
    (Object.keys(ERRORS) as ErrorCode[]).map((code) => [code, codeOf(new KvdError(code, 'x'))]),
  );
  t.match(codes, {
    KVD_UNAVAILABLE: 'LEVEL_UNAVAILABLE',
    KVD_TIMEOUT: 'LEVEL_UNAVAILABLE',
    KVD_OVERLOADED: 'LEVEL_UNAVAILABLE',
    KVD_COMPACTED: 'LEVEL_SNAPSHOT_COMPACTED',
    KVD_OUTCOME_UNKNOWN: 'LEVEL_OUTCOME_UNKNOWN',
    KVD_SESSION_EXPIRED: 'LEVEL_OUTCOME_UNKNOWN',
    KVD_CLOSED: 'LEVEL_DATABASE_NOT_OPEN',
    KVD_BAD_REQUEST: 'LEVEL_REMOTE_ERROR',
  });
  const cause = new KvdError('KVD_TIMEOUT', 'not answered');
  t.match(toLevelError(cause), { name: 'LevelError', message: 'not answered', cause });
});

t.test('a write that may have been applied always fails with LEVEL_OUTCOME_UNKNOWN', async (t) => {
  for (const code of Object.keys(ERRORS) as ErrorCode[])
    t.equal(codeOf(new KvdError(code, 'x', 'unknown')), 'LEVEL_OUTCOME_UNKNOWN', code);
});

t.test('an aborted read is an AbortError; a programming error is passed through unchanged', async (t) => {
  const controller = new AbortController();
  const closed = new KvdError('KVD_CLOSED', 'aborted');
  t.equal(codeOf(closed, controller.signal), 'LEVEL_DATABASE_NOT_OPEN');
  controller.abort();
  t.match(toLevelError(closed, controller.signal), {
    name: 'AbortError',
    code: 'LEVEL_ABORTED',
    cause: closed,
  });
  const bug = new TypeError('x is not a function');
  t.equal(toLevelError(bug), bug);
});

t.test('the error of open() has the reason as its cause', async (t) => {
  const db = new KvdLevel({ endpoints: ['127.0.0.1:1'], timeoutMs: 50, valueEncoding: 'json' });
  // abstract-level itself refuses operations that waited for open(), without a cause.
  await t.rejects(db.get('a'), { code: 'LEVEL_DATABASE_NOT_OPEN' });
  await t.rejects(db.open(), {
    code: 'LEVEL_DATABASE_NOT_OPEN',
    cause: {
      code: 'LEVEL_UNAVAILABLE',
      message: /^no endpoint responded/,
      cause: { code: 'KVD_UNAVAILABLE' },
    },
  });
});
