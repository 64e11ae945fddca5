import { test } from 'tap';
import { ERROR_CODES, ERRORS, outcomeOf } from '../src/index.js';

test('the outcome "not-done" holds only after a single attempt, unless the state machine stores the error', async (t) => {
  for (const code of ERROR_CODES) {
    t.equal(outcomeOf(code, false), ERRORS[code].outcome, `${code} after one attempt`);
    const isKept = code === 'KVD_FENCED' || code === 'KVD_IDEMPOTENCY_CONFLICT';
    t.equal(outcomeOf(code, true), isKept ? 'not-done' : 'unknown', `${code} after another one`);
  }
});
