import type { CommandResult } from '@kvd/protocol';
import { test } from 'tap';
import type { Pending } from '../src/requests/pending.js';
import type { Watcher } from '../src/watches/watcher.js';
import { type CurrentRevisionResult, WatchStarts } from '../src/watches/watch-starts.js';

/** Where a watch begins that was asked for at revision 12, when this came in later and the question was repeated. */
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
  const change = { answered: false } as Pending;
  starts.onChange(change);
  answer({ type: 'revision', revision: 14, isRepeated: true });
  change.whenOver?.({ type: 'result', result });
  return Number(begins[0]);
}

test('a watch from now on begins before the first change that came in later', async (t) => {
  t.equal(beginWith({ type: 'put', revision: 13 }), 12);
  t.equal(beginWith({ type: 'deleted', revision: 14, deleted: 2 }), 13);
});

test('a request that changed nothing does not move it before what others knew', async (t) => {
  t.equal(beginWith({ type: 'deleted', revision: 13, deleted: 0 }), 14);
  t.equal(beginWith({ type: 'txn', revision: 13, succeeded: false, results: [] }), 14);
  t.equal(beginWith({ type: 'done' }), 14);
});
