/**
 * Decides who learns what about an exception in a function of the option `clients` that reads the state. A Rejection or a KvdError is
 * meant for the caller. Any other may quote stored data, so only the operator sees it.
 */
import type { Trace } from '@kvd/log-core';
import { Rejection } from '@kvd/machine';
import { errorReport, KvdError, withCause } from '@kvd/protocol';
import { LogLimiter } from '@kvd/transport';
import type { Caller } from './options.js';

const LOG_INTERVAL_MS = 1_000;
/** The classes with which the language reports a bug. Their messages quote values. Subclasses are the application's own. */
const BUG_CLASSES: readonly unknown[] = [TypeError, RangeError, ReferenceError, SyntaxError];

export class CallbackFailures {
  readonly #logLimiter = new LogLimiter(LOG_INTERVAL_MS);
  /** Events are discarded by default, so the first failure of each function is also a process warning. */
  readonly #warnedOf = new Set<string>();

  constructor(private readonly trace: Trace) {}

  /** The error for the caller. `callback` names the function, such as `clients.queries.total`. */
  errorFor(thrown: unknown, callback: string, caller: Caller): KvdError {
    try {
      if (thrown instanceof KvdError) return new KvdError(thrown.code, thrown.message);
      if (thrown instanceof Rejection) return withCause(new KvdError('KVD_REJECTED', thrown.message), thrown);
    } catch {
      // A getter or a proxy has thrown.
    }
    this.#report(errorReport(thrown), callback, caller);
    return new KvdError(
      'KVD_BAD_REQUEST',
      `${callback} has thrown an exception, which the replica has logged; to show a caller the reason, throw a KvdError`,
    );
  }

  /** A check refuses by throwing any error, so only the classes that mean a bug are kept from the caller. */
  refusalFor(thrown: unknown, caller: Caller): unknown {
    const isBug = thrown instanceof Error && BUG_CLASSES.includes(thrown.constructor);
    return isBug ? this.errorFor(thrown, 'clients.check', caller) : thrown;
  }

  #report(reason: string, callback: string, { name: caller }: Caller): void {
    const suppressed = this.#logLimiter.admit(callback);
    if (suppressed === null) return;
    this.trace.event('error', 'client-callback-failed', { callback, caller, reason, suppressed });
    if (this.#warnedOf.has(callback)) return;
    this.#warnedOf.add(callback);
    process.emitWarning(`${callback} has thrown ${reason}`, { code: 'KVD_BAD_REQUEST' });
  }
}
