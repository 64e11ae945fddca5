/** The order in which chosen slots are applied, however their ranges are loaded. */
import type { ChosenEntry, Slot } from '@kvd/paxos';
import { test } from 'tap';
import type { LogDriver } from '../src/log/log-driver.js';
import type { LogStore, StateMachine } from '../src/ports.js';
import { Applier } from '../src/state/applier.js';
import { ApplyError } from '../src/state/apply-failure.js';

type Loading = 'nothing to load' | 'loaded at once' | 'loaded later';

/**
 * Applies one slot for each element of `loading`, starting with the first, and returns the order in which they were
 * applied. `ended` resolves when the last one is applied.
 */
function applied(loading: readonly Loading[]): { readonly slots: Slot[]; readonly ended: Promise<void> } {
  const slots: Slot[] = [];
  let end = (): void => {};
  const ended = new Promise<void>((resolve) => {
    end = resolve;
  });
  const state = {
    get appliedThrough() {
      return slots.length;
    },
    dirtyRecords: 0,
    dirtyBytes: 0,
    prepare: (_value: unknown, done: (error: null, result: undefined) => void): boolean => {
      const how = loading[slots.length];
      if (how === 'loaded at once') done(null, undefined);
      if (how === 'loaded later') setImmediate(done, null, undefined);
      return how === 'nothing to load';
    },
    apply: (slot: Slot) => {
      slots.push(slot);
      return [];
    },
  } as unknown as StateMachine;
  const handler = {
    onApplied: ({ slot }: ChosenEntry) => (slot === loading.length ? end() : undefined),
    onAppliedAsync: () => undefined,
    yieldThen: setImmediate,
    onStateBehindLog: () => {},
    onStateFailure: (error: Error) => {
      throw error;
    },
    persistChosenThrough: () => {},
  };
  const applier = new Applier(state, {} as LogStore, {} as LogDriver, 50, handler);
  applier.push(loading.map((_, i) => ({ slot: i + 1, value: { type: 'noop' } })));
  applier.pump(loading.length);
  return { slots, ended };
}

test('slots are applied in order and exactly once, regardless of when their data is loaded', async (t) => {
  const kinds = ['nothing to load', 'loaded at once', 'loaded later'] as const;
  for (const first of kinds)
    for (const second of kinds)
      for (const third of kinds) {
        const { slots, ended } = applied([first, second, third, 'nothing to load']);
        const isLater = [first, second, third].includes('loaded later');
        if (isLater) await ended;
        t.same(slots, [1, 2, 3, 4], `${first}, ${second}, ${third}`);
      }
});

test('a slot whose apply threw is retried only after the preceding slots are flushed', async (t) => {
  const durableAtAttempts: Slot[] = [];
  const state = {
    appliedThrough: 0,
    durableThrough: 0,
    prepare: () => true,
    apply(slot: Slot) {
      if (slot === 3) {
        durableAtAttempts.push(state.durableThrough);
        throw new ApplyError({ slot, index: null, type: null, error: 'Error' });
      }
      state.appliedThrough = slot;
      return [];
    },
    captureSnapshot: (): Slot => state.appliedThrough,
    persistSnapshot(done: (error: null) => void) {
      state.durableThrough = state.appliedThrough;
      done(null);
    },
  };
  const ignore = (): void => {};
  const handler = {
    onApplied: ignore,
    onAppliedAsync: ignore,
    yieldThen: setImmediate,
    onStateBehindLog: ignore,
    onStateFailure: ignore,
    persistChosenThrough: ignore,
  };
  const driver = { chosenThrough: 3 } as LogDriver;
  const applier = new Applier(state as unknown as StateMachine, {} as LogStore, driver, 50, handler);
  for (let attempt = 1; attempt <= 2; attempt += 1) {
    state.appliedThrough = state.durableThrough;
    applier.resume();
    applier.push([1, 2, 3].map((slot) => ({ slot, value: { type: 'noop' } })));
    applier.pump(3);
    applier.pump(3);
  }
  t.same(durableAtAttempts, [0, 2]);
});

test('a long backlog is applied over several turns of the event loop', async (t) => {
  const state = {
    appliedThrough: 0,
    dirtyRecords: 0,
    prepare: () => true,
    apply(slot: Slot) {
      state.appliedThrough = slot;
      state.dirtyRecords += 300;
      return [];
    },
  };
  const turns: (() => void)[] = [];
  const ignore = (): void => {};
  const applier = new Applier(state as unknown as StateMachine, {} as LogStore, {} as LogDriver, 50, {
    onApplied: ignore,
    onAppliedAsync: ignore,
    yieldThen: (task) => void turns.push(task),
    onStateBehindLog: ignore,
    onStateFailure: ignore,
    persistChosenThrough: ignore,
  });
  applier.push(Array.from({ length: 10 }, (_, i) => ({ slot: i + 1, value: { type: 'noop' } })));
  applier.pump(10);
  applier.pump(10);
  t.equal(state.appliedThrough, 7, 'no more is applied in this turn once 2,000 keys have changed');
  for (const task of turns) task();
  t.equal(state.appliedThrough, 10);
});
