/** Errors that fail a job without further attempts. */
import { recognizeAcrossCopies } from '@kvd/store-protocol';

/** A registered symbol, so that a worker also recognizes the errors of another copy of this package. */
const PERMANENT = Symbol.for('kvd.permanentError');

/**
 * An error that another attempt cannot fix. If a handler throws it, also from inside a step, the job fails at once,
 * however many attempts it has left.
 *
 *     if (!job.data.email) throw new PermanentError('the order has no email address');
 */
export class PermanentError extends Error {
  static {
    recognizeAcrossCopies(this, 'PermanentError');
  }

  /** Takes the same arguments as `Error`. */
  constructor(message?: string, options?: { readonly cause?: unknown }) {
    super(message, options);
    this.name = 'PermanentError';
    markPermanent(this);
  }
}

export function markPermanent<E extends Error>(error: E): E {
  return Object.defineProperty(error, PERMANENT, { value: true });
}

/** Never throws, although a handler can throw anything, such as a revoked proxy. */
export function isPermanent(thrown: unknown): boolean {
  try {
    return Object.getOwnPropertyDescriptor(thrown, PERMANENT)?.value === true;
  } catch {
    return false;
  }
}
