import t from 'tap';
import { reasonOf } from '../src/error-reasons.js';

t.test('the messages of released servers have their reasons', async (t) => {
  for (const [code, message, reason] of [
    ['KVD_FORBIDDEN', 'quota exceeded: the token app has 3 keys', 'quota-exceeded'],
    [
      'KVD_UNAUTHENTICATED',
      'host:1: this cluster asks for a token, and none came that is valid',
      'token-required',
    ],
    ['KVD_CONDITION_FALSE', "job 'a' of queue 'q' has unread signals; nothing was changed", 'unread-signals'],
  ])
    t.equal(reasonOf({ code, message }), reason);
});

t.test("a user's text in a message is not a reason", async (t) => {
  for (const [code, message] of [
    ['KVD_CONDITION_FALSE', "job 'has unread signals' of queue 'q' is done; nothing was changed"],
    ['KVD_JOB_FAILED', "job 'a' has failed: this cluster asks for a token"],
  ])
    t.equal(reasonOf({ code, message }), undefined);
  t.equal(reasonOf(null), undefined);
});

t.test('a stated reason takes precedence over the message', async (t) => {
  t.equal(reasonOf({ code: 'KVD_FORBIDDEN', message: 'full', reason: 'quota-exceeded' }), 'quota-exceeded');
  t.equal(reasonOf({ code: 'KVD_FORBIDDEN', message: 'quota exceeded', reason: 'other' }), undefined);
});
