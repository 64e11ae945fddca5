/** The cases for the limits of replicated objects and state machines. */
import t from 'tap';
import { ApplyResultCache } from '../../../packages/sdk/client/src/replicate/result-cache.js';
import { Counters } from '../../log/support/counters.js';
import {
  BAD_REQUEST,
  bound,
  capacity,
  type CasesOfRows,
  large,
  MIB,
  OVERLOADED,
  textBound,
  times,
  TOO_LARGE,
} from './cases.js';
import { INVALID, kv, nestedValue, PATIENT } from './fixture.js';

const openObject = (name: string) =>
  kv.replicate(name, { version: 1, initial: () => ({}), apply: () => null });
const withObject = async (
  name: string,
  use: (object: Awaited<ReturnType<typeof openObject>>) => unknown,
): Promise<void> => {
  const object = await openObject(name);
  try {
    await use(object);
  } finally {
    await object.close();
  }
};

/** A log whose machine returns as many bytes as a numeric command says. */
const openLog = (logs: Counters) =>
  logs.open('log', {
    machine: {
      apply: (size: unknown) => (typeof size === 'number' ? new Uint8Array(size) : 0),
      snapshot: () => [],
      restore: () => undefined,
    } as never,
  });
const log = await openLog(new Counters(t));
const submit = (command: unknown, options = {}): Promise<unknown> =>
  log.submit(command as number, { ...PATIENT, ...options });
/** Waits for all, and throws the first error. */
async function allOf(calls: readonly Promise<unknown>[]): Promise<void> {
  const failure = (await Promise.allSettled(calls)).find((outcome) => outcome.status === 'rejected');
  if (failure !== undefined) throw failure.reason as Error;
}

export const MACHINE_CASES: CasesOfRows = {
  // Replicated objects
  'name of a replicated object': (max) =>
    textBound(max, INVALID, (name) => withObject(name, (object) => object.do(1))),
  'command, as JSON': (max, overhead) =>
    textBound(max, TOO_LARGE, (command) => withObject('o', (object) => object.do(command)), overhead + 20),
  'command ids': (size, count) => [
    textBound(size, INVALID, (id) => withObject('ids', (object) => object.do(1, { id }))),
    capacity(count, OVERLOADED, async () => {
      const cache = new ApplyResultCache();
      return (numbers) => {
        const { code } =
          numbers
            .map((i) =>
              cache.applyOnce(`${i}`, { key: `${i}`, fingerprint: '' }, 1, () => ({
                code: 'done',
                text: '',
              })),
            )
            .at(-1) ?? {};
        if (code !== 'done') throw new Error(code);
      };
    }),
  ],
  'results kept for a process that has fallen behind': (max) =>
    bound(max, /forgotten/, (count) => {
      const cache = new ApplyResultCache();
      for (let i = 0; i < count; i += 1)
        cache.applyOnce(`${i}`, undefined, 1, () => ({ code: 'done', text: '' }));
      if (cache.get('0', undefined) === undefined) throw new Error('the first is forgotten');
    }),

  // Your own state machine
  'a command, encoded': (max) =>
    bound(max, TOO_LARGE, (size) => submit(new Uint8Array(size - 5)), { far: 1024 * MIB }),
  'a result, encoded': (max) =>
    bound(max, /^KVD_RESULT_LOST/, (size) => submit(size - 5, { id: `${size}` }), { far: 1024 * MIB }),
  'nesting in a command or a result': (max) =>
    bound(max, BAD_REQUEST, (levels) => submit(nestedValue(levels)), { far: 1e6 }),
  'pending commands at one replica': (count, size) => [
    large(bound(count, OVERLOADED, (calls) => allOf(times(calls, () => submit(null))), { far: 2 * count })),
    bound(size / MIB, OVERLOADED, (calls) => {
      const command = new Uint8Array(MIB - 5);
      return allOf(times(calls, () => submit(command)));
    }),
  ],
  'pending reads at one replica': (max) =>
    large(
      bound(max, OVERLOADED, (calls) => allOf(times(calls, () => log.read(() => 0, PATIENT))), {
        far: 2 * max,
      }),
    ),
  'an `id`': (max) => textBound(max, BAD_REQUEST, (id) => submit(null, { id })),
  'memory for the ids within `idRetentionMs`, each with its result and about 40 bytes': (max) =>
    large(
      capacity(
        max / MIB,
        OVERLOADED,
        async (t) => {
          const own = await openLog(new Counters(t));
          return ([number]) => own.submit(MIB - 5, { ...PATIENT, id: `${number}` });
        },
        1,
      ),
    ),
};
