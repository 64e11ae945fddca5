/** A handler as data, so that it can be generated, printed and shrunk. structured-interpreter.ts runs it. */
import type { ErrorKind } from './errors.js';

export const SIGNAL_NAMES = ['approve', 'reject'] as const;
/** The longest that a step, a sleep or a timeout takes. */
export const DURATION_MS_MAX = 30;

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
  /** The mistake that a workflow refuses. */
  | {
      readonly type: 'overlap';
      readonly how: (typeof OVERLAPS)[number];
      readonly parts: readonly Statement[];
    }
  | Call
  /** The parts run in `Promise.all()`. */
  | { readonly type: 'all'; readonly parts: readonly Statement[] }
  | { readonly type: 'sequence'; readonly parts: readonly Statement[] }
  | { readonly type: 'loop'; readonly rounds: number; readonly parts: readonly Statement[] }
  /** The first part is the `try` block, and the others are the second block. */
  | { readonly type: 'catch' | 'finally'; readonly parts: readonly Statement[] }
  /** The parts run in `job.nonCancelable()`. */
  | { readonly type: 'scope'; readonly parts: readonly Statement[] }
  /** Awaits a report of progress, which a replay does not repeat. */
  | { readonly type: 'progress'; readonly parts: readonly Statement[] };

export interface Program {
  readonly body: Statement;
  /** Further signals are sent whenever the job is idle. */
  readonly signals?: readonly { readonly name: string; readonly atMs: number }[];
  readonly cancelAtMs?: number;
}

export function isCall(statement: Statement): statement is Call {
  return ['step', 'transaction', 'sleep', 'signal', 'child'].includes(statement.type);
}
