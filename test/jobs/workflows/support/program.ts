/** A handler as data, so that it can be generated, printed and shrunk. interpreter.ts runs it. */
import type { ErrorKind } from './errors.js';

export const SIGNAL_NAMES = ['approve', 'reject'] as const;
/** A wait that is awaited only later takes its signal at once, so the handler may see these signals in another order. */
export const DEFERRED_SIGNAL = 'deferred';

export type Call =
  | {
      readonly type: 'step';
      readonly name: string;
      readonly takesMs: number;
      /** How many times it throws, counting its attempts and the rounds of the loop around it. */
      readonly failures?: number;
      readonly error?: ErrorKind;
      readonly attempts?: number;
      readonly backoffMs?: number;
      /** It throws at its end if its signal has fired. */
      readonly obeysSignal?: boolean;
    }
  | { readonly type: 'transaction'; readonly name: string; readonly fails?: boolean }
  | { readonly type: 'sleep'; readonly ms: number }
  | { readonly type: 'signal'; readonly name: string; readonly timeoutMs?: number }
  | { readonly type: 'child'; readonly parts: readonly Statement[] };

export interface Combinator {
  readonly type: 'all' | 'allSettled' | 'race' | 'any';
  /** A call is passed as it is, or after then() if `isChained`. Anything else becomes an async function. */
  readonly parts: readonly Statement[];
  readonly isChained?: boolean;
}

export interface Branches {
  readonly type: 'job.race' | 'job.all';
  readonly parts: readonly Statement[];
  /** A further branch, which never ends by itself. */
  readonly loser?: Call;
  readonly concurrency?: number;
}

export const OVERLAPS = [
  'wait first',
  'wait second',
  'wait first, in a branch',
  'wait second, in a branch',
] as const;

export type Statement =
  | Branches
  /** The mistake that a structured workflow refuses. */
  | {
      readonly type: 'overlap';
      readonly how: (typeof OVERLAPS)[number];
      readonly parts: readonly Statement[];
    }
  | Call
  | Combinator
  | { readonly type: 'sequence'; readonly parts: readonly Statement[] }
  | { readonly type: 'loop'; readonly rounds: number; readonly parts: readonly Statement[] }
  /** Two async functions take the rounds from a shared list. */
  | { readonly type: 'pool'; readonly rounds: number; readonly parts: readonly Statement[] }
  /** The first part is the `try` block, and the others are the second block. */
  | { readonly type: 'catch' | 'finally'; readonly parts: readonly Statement[] }
  /** `call` begins before the parts, and is awaited after them. */
  | { readonly type: 'defer'; readonly call: Call; readonly parts: readonly Statement[] }
  /** The parts run in `job.nonCancelable()`. */
  | { readonly type: 'scope'; readonly parts: readonly Statement[] }
  /** Awaits a report of progress, which a replay does not repeat. */
  | { readonly type: 'progress'; readonly parts: readonly Statement[] }
  /** `wait` races a sleep. Each time that it loses, the parts run. After the last round, it is awaited by itself. */
  | {
      readonly type: 'remind';
      readonly wait: Call;
      readonly ms: number;
      readonly rounds: number;
      readonly parts: readonly Statement[];
    };

export interface Program {
  readonly method: 'workflow' | 'work';
  readonly body: Statement;
  /** Further signals are sent whenever the job is idle. */
  readonly signals?: readonly { readonly name: string; readonly atMs: number }[];
  readonly cancelAtMs?: number;
  readonly structured?: boolean;
  readonly strictCancellation?: boolean;
}

export function isCall(statement: Statement): statement is Call {
  return ['step', 'transaction', 'sleep', 'signal', 'child'].includes(statement.type);
}
