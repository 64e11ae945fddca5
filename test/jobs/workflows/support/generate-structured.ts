/** Generates structured handlers: nested `job.race()` and `job.all()`, compensations, and requests to cancel. */
import { seededRandom } from '../../../support/random.js';
import { ERROR_KINDS } from './errors.js';
import {
  type Call,
  DURATION_MS_MAX,
  OVERLAPS,
  type Program,
  SIGNAL_NAMES,
  type Statement,
} from './program.js';

const DEPTH_MAX = 3;
/** After this many calls, only the statements that have begun are completed. The time of a trial grows with the square of its calls. */
const CALLS_MAX = 5;
const EVENT_MS_MAX = 150;
/** It ends only if it is asked to cancel. */
const ENDLESS_CHILD: Call = { type: 'child', parts: [{ type: 'sleep', ms: 86_400_000 }] };

export function generateStructuredProgram(seed: number): Program {
  const random = seededRandom(seed);
  const below = (limit: number): number => Math.floor(random() * limit);
  const oneOf = <T>(choices: readonly T[]): T => choices[below(choices.length)] as T;
  const duration = (): number => (random() < 0.3 ? 0 : below(DURATION_MS_MAX));
  let callsLeft = CALLS_MAX;

  /** `mayWait`: a wait for a signal would overlap no other call. */
  function call(mayWait: boolean): Call {
    callsLeft -= 1;
    const roll = random();
    const name = oneOf(['a', 'b']);
    if (roll < 0.3 && mayWait)
      return { type: 'signal', name: oneOf(SIGNAL_NAMES), ...(random() < 0.3 && { timeoutMs: duration() }) };
    if (roll < 0.45) return { type: 'sleep', ms: duration() };
    if (roll < 0.53) return { type: 'transaction', name, fails: random() < 0.2 };
    if (roll < 0.6) return { type: 'child', parts: [statement(DEPTH_MAX - 1, false)] };
    const failing = {
      failures: 1 + below(2),
      attempts: 1 + below(2),
      backoffMs: duration(),
      error: oneOf(ERROR_KINDS),
    };
    return {
      type: 'step',
      name,
      takesMs: duration(),
      obeysSignal: random() < 0.5,
      ...(random() < 0.35 && failing),
    };
  }

  function branches(depth: number, mayWait: boolean): Statement {
    const parts = Array.from({ length: random() < 0.25 ? 3 : 2 }, () => statement(depth + 1, mayWait));
    if (random() < 0.4) return { type: 'job.all', parts, concurrency: 1 + below(4) };
    return { type: 'job.race', parts, ...(random() < 0.1 && { loser: ENDLESS_CHILD }) };
  }

  function statement(depth: number, mayWait: boolean): Statement {
    if (depth >= DEPTH_MAX || callsLeft <= 0 || random() < 0.25) return call(mayWait);
    const part = (): Statement => statement(depth + 1, mayWait);
    const roll = random();
    if (roll < 0.3) return branches(depth, mayWait);
    if (roll < 0.55)
      return {
        type: oneOf(['catch', 'finally'] as const),
        parts: [part(), { type: 'scope', parts: [part()] }],
      };
    if (roll < 0.75) return { type: oneOf(['sequence', 'catch'] as const), parts: [part(), part()] };
    if (roll < 0.82) return { type: 'loop', rounds: 2, parts: [part()] };
    if (roll < 0.88) return { type: oneOf(['scope', 'progress'] as const), parts: [part()] };
    return { type: 'all', parts: [statement(depth + 1, false), statement(depth + 1, false)] };
  }

  const first = branches(0, true);
  const last: Statement =
    random() < 0.08 ? { type: 'overlap', how: oneOf(OVERLAPS), parts: [] } : statement(DEPTH_MAX - 1, true);
  return {
    body: { type: 'finally', parts: [first, last] },
    signals: Array.from({ length: below(5) }, () => ({
      name: oneOf(SIGNAL_NAMES),
      atMs: below(EVENT_MS_MAX),
    })),
    ...(random() < 0.35 && { cancelAtMs: below(EVENT_MS_MAX) }),
  };
}
