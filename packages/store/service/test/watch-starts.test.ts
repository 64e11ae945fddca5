import type { CommandResult } from '@kvd/store-protocol';
import { test } from 'tap';
import type { KvRequest } from '../src/requests/kv-request.js';
import type { Watcher } from '../src/watches/watcher.js';
import { type CurrentRevisionResult, WatchStarts } from '../src/watches/watch-starts.js';

/**
 * Returns the start revision of a watch requested at revision 12, when a write with `result` arrived after it and the
 * query for the current revision was retried.
 */
function beginWith(result: CommandResult): number {
  const begins: unknown[] = [];
  let answer: (now: CurrentRevisionResult) => void = () => undefined;
  const starts = new WatchStarts(
    () => 12,
    (later) => {
      answer = later;
    },
    (_, now) => begins.push(now),
  );
  starts.add({} as Watcher);
  const change = { answered: false } as KvRequest;
  starts.onMutation(change);
  answer({ type: 'revision', revision: 14, wasRetried: true });
  change.onFinished?.({ type: 'result', result });
  return Number(begins[0]);
}

test('a watch from now on starts before the first write that arrived after it', async (t) => {
  t.equal(beginWith({ type: 'put', revision: 13 }), 12);
  t.equal(beginWith({ type: 'deleted', revision: 14, deleted: 2 }), 13);
});

test('a request that changed nothing does not move the start to before a revision that others have seen', async (t) => {
  t.equal(beginWith({ type: 'deleted', revision: 13, deleted: 0 }), 14);
  t.equal(beginWith({ type: 'txn', revision: 13, succeeded: false, results: [] }), 14);
  t.equal(beginWith({ type: 'done' }), 14);
});
