/**
 * The definition of a planted bug, and helpers that monkey-patch production methods. The core and the replica have
 * public extension points for this: `Rules`, and the methods of their components. The store has none, so the private
 * members that bugs use are declared here.
 */
import type { LeaseId } from '@kvd/protocol';
import type { KvState } from '@kvd/state';
import type { ReplicaOverrides } from '../overrides.js';

/** A planted bug: its name, a description, the runs that expose it, and the faulty components. */
export interface Bug extends ReplicaOverrides {
  readonly name: string;
  readonly title: string;
  /** The cluster size that exposes the bug. Default: any size. */
  readonly replicas?: number;
  /** The scenario that exposes the bug. If absent, any seed may expose it. */
  readonly scenario?: string;
  /** For a rare bug, the seed that last exposed it. It is tried first, and must be updated when runs change. */
  readonly seed?: number;
}

/** Creates the method that replaces `original` for a call on `self`. */
type Wrapper<T, Name extends keyof T> = (original: T[Name], self: T) => T[Name];
type Method = (...args: unknown[]) => unknown;

/** Replaces a method of an object. Returns a function that restores the original. */
export function wrap<T, Name extends keyof T>(owner: T, name: Name, wrapper: Wrapper<T, Name>): () => void {
  const original = owner[name];
  if (typeof original !== 'function') throw new Error(`there is no method ${String(name)} to replace`);
  owner[name] = function (this: T, ...args: unknown[]) {
    return (wrapper(original.bind(this), this) as Method)(...args);
  } as T[Name];
  return () => {
    owner[name] = original;
  };
}

/**
 * Replaces a method on the prototype of the object that `find` returns, until the run ends. The bug affects all
 * replicas.
 */
export function inClass<T, Name extends keyof T>(
  find: (state: KvState) => T,
  name: Name,
  wrapper: Wrapper<T, Name>,
): ReplicaOverrides {
  let restore: (() => void) | null = null;
  return {
    state: (state) => {
      restore ??= wrap<T, Name>(Object.getPrototypeOf(find(state)), name, wrapper);
    },
    restore: () => {
      restore?.();
      restore = null;
    },
  };
}

type Done = (error: Error | null) => void;

export interface StateInternals {
  readonly model: ModelInternals;
  readonly store: { writeValues(added: unknown, sweeps: boolean, done: Done): void };
  diskHead: Readonly<Record<'compactRevision' | 'programsCompactRevision' | 'revision', number>>;
  compactMore(): void;
  writeHead(head: { readonly appliedThrough: number }, ops: unknown, done: Done): void;
}

export interface ModelInternals {
  clusterMs: number;
  readonly level: number;
  readonly revision: number;
  readonly compactRevision: number;
  readonly leases: { readonly leases: Map<LeaseId, unknown> };
  readonly judge: { refusalOfCommand(): null };
  readonly rights: { readonly accounts: unknown };
  readonly journals: { readonly journals: Map<string, object> };
  readonly sessions: {
    readonly sessions: Map<number, { readonly results: Map<number, unknown> }>;
    store(): void;
    forget(session: object, sequence: number): void;
  };
  levelAt(): number;
  compactRevisionOf(range: { readonly from: string }): number;
}

export const insideOf = (state: KvState): StateInternals => state as unknown as StateInternals;
export const modelOf = (state: KvState): ModelInternals => insideOf(state).model;
