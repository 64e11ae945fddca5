/** What an operation asks of the cluster. */
import type { MutateRequest, Origin, Request, SessionId } from '@kvd/store-protocol';

/**
 * The author (`principal`) and reason that the history records for a mutation. An empty principal means the author
 * given when the session was opened.
 */
export interface Note {
  readonly principal: string;
  readonly reason: string;
}

/** A mutation with a sequence number in the session, so that it is applied only once. */
export type SequencedTask =
  | { readonly type: 'put'; readonly key: Uint8Array; readonly value: Uint8Array; readonly note: Note | null }
  | { readonly type: 'delete'; readonly key: Uint8Array; readonly note: Note | null }
  | {
      readonly type: 'delete-range';
      readonly from: Uint8Array;
      readonly to: Uint8Array;
      readonly note: Note | null;
    }
  /** Any other mutation, encoded without an origin (session and sequence number), which is added when it is sent. */
  | { readonly type: 'numbered'; readonly command: Uint8Array; readonly note: Note | null };

/** A command that changes the state but may safely be applied twice. */
export type IdempotentTask =
  | { readonly type: 'open-session'; readonly principal: string }
  /** An empty transaction. It keeps the session alive, and acknowledges the responses received so far. */
  | { readonly type: 'keep-alive'; readonly origin: Origin }
  | { readonly type: 'close-session'; readonly session: SessionId }
  /** Any other idempotent command, already encoded. `isKeyed`: it is a write under an idempotency key. */
  | { readonly type: 'repeatable'; readonly command: Uint8Array; readonly isKeyed?: true };

/** Omits `timeoutMs` from each member of a union. */
type WithoutTimeout<R> = R extends unknown ? Omit<R, 'timeoutMs'> : never;

export type ReadTask = WithoutTimeout<Exclude<Request, MutateRequest>>;

/** The request to the cluster, without the fields that each attempt sets anew. */
export type Task = SequencedTask | IdempotentTask | ReadTask;

/** True for the application's writes, which are sent in the order of their calls, and which close() waits for. */
export function isWrite(task: Task): boolean {
  return 'note' in task || 'isKeyed' in task;
}
