/** A bug that cannot be planted is an error. It must neither pass silently nor count as found. */
import { KvState } from '@kvd/state';
import { WalReplay } from '@kvd/storage';
import { test } from 'tap';
import { type Bug, inClass } from '../src/bugs/bug.js';
import { requireCalls, runWithBug } from '../src/bugs/index.js';
import { overrideProperty, wrap } from '../src/bugs/patch.js';
import type { ReplicaOverrides } from '../src/overrides.js';

const bugWith = (overrides: ReplicaOverrides): Bug => ({
  name: 'test',
  title: '',
  replicas: 1,
  ...overrides,
});
const plantError = (message: RegExp) => ({ name: 'PlantError', message });

test('a method is replaced and restored', async (t) => {
  const target = { double: (n: number) => 2 * n };
  const restore = wrap(target, 'double', (double) => (n) => double(n) + 1);
  t.equal(target.double(2), 5);
  restore();
  t.equal(target.double(2), 4);
});

test('a patch without a target throws', async (t) => {
  const target: { method?: () => void; value?: number } = {};
  t.throws(() => wrap(target, 'method', (method) => method), plantError(/no such method/));
  t.throws(() => overrideProperty(target, 'value', () => 1), plantError(/no such property/));
});

test('a patch that does not take effect throws', async (t) => {
  const method = (): void => undefined;
  t.throws(() => wrap(Object.freeze({ method }), 'method', () => method), plantError(/read-only/));
  const ignoring = { method };
  overrideProperty(ignoring, 'method', () => method);
  t.throws(() => wrap(ignoring, 'method', () => method), plantError(/was not installed/));
});

test('a bug that finds no target in a run does not count as found', async (t) => {
  const target: { method?: () => void } = {};
  const bug = bugWith({ replica: () => void wrap(target, 'method', (method) => method) });
  await t.rejects(runWithBug(bug, 1), plantError(/no such method/));
});

test('a run that never installs the replacement fails', async (t) => {
  const bug = bugWith({ ...inClass(KvState, 'apply', (apply) => apply), state: () => undefined });
  await t.rejects(runWithBug(bug, 1), plantError(/apply was never installed/));
});

test('a search in which the replacement is never called fails', async (t) => {
  class Unused {
    method(): void {}
  }
  const bug = bugWith(inClass(Unused, 'method', (method) => method));
  await t.rejects(
    requireCalls(bug, () => runWithBug(bug, 1)),
    plantError(/never called/),
  );
});

test('an exception during one start is a violation, although it is reported as a disk error', async (t) => {
  let hasThrown = false;
  const throwOnce = inClass(WalReplay, 'completeFrames', (completeFrames) => (head, lastWrite) => {
    if (hasThrown) return completeFrames(head, lastWrite);
    hasThrown = true;
    throw new TypeError('a mistake in the code');
  });
  let violation = null;
  for (let seed = 1; seed <= 10 && violation === null; seed++)
    violation = await runWithBug(bugWith(throwOnce), seed);
  t.match(violation?.message, /refused to start: .*a mistake in the code/);
});
