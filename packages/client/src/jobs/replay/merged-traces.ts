/**
 * Finds a hand-written race whose forwarding the worker has not observed (forwarding.ts). No I/O.
 *
 * A function awaits one promise at a time, so the traces of two pending calls can merge only at a combinator. If they merge anywhere
 * else, a `new Promise` has two sources, and only one of them can decide it.
 */
import type { Call } from './call.js';
import type { Link } from './call-promise.js';

/** Only the newest calls of each kind are compared with a wait. Tracing all would take quadratic time. */
const COMPARED_CALLS = 16;

/** The calls that may share a `new Promise` with `call`. */
export function callsBeside(call: Call, ...outstanding: Iterable<Call>[]): Call[] {
  return outstanding
    .flatMap((calls) => [...calls].slice(-COMPARED_CALLS))
    .filter((other) => other !== call && other.promise.demand === 'awaited');
}

export async function mergesWithAny(call: Call, others: readonly Call[]): Promise<boolean> {
  const [links = [], ...otherLinks] = await Promise.all(
    [call, ...others].map(({ promise }) => promise.findLinks()),
  );
  return otherLinks.flat().some((other) => links.some((link) => merge(link, other)));
}

function merge(a: Link, b: Link): boolean {
  return a.resolve !== b.resolve && (a.branch.startsWith(b.branch) || b.branch.startsWith(a.branch));
}
