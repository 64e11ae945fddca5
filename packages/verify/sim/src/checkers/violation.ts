import { InvariantError } from '@kvd/paxos';

/**
 * An invariant violation found by a simulation. `safety`: something incorrect happened. `liveness`: something did not
 * happen in time.
 */

export class Violation extends Error {
  constructor(
    readonly kind: 'safety' | 'liveness',
    /** A stable identifier of the violated rule: an invariant number or a name. */
    readonly rule: string,
    message: string,
  ) {
    super(message);
    this.name = 'Violation';
  }
}

export function safety(rule: string, message: string): Violation {
  return new Violation('safety', rule, message);
}

export function liveness(rule: string, message: string): Violation {
  return new Violation('liveness', rule, message);
}

/**
 * Converts any thrown value to a violation. Besides the invariant checkers, production assertions and ordinary bugs
 * also throw.
 */
export function asViolation(thrown: unknown): Violation {
  if (thrown instanceof Violation) return thrown;
  const error = thrown instanceof Error ? thrown : new Error(String(thrown));
  const rule = error instanceof InvariantError ? error.rule : 'exception';
  const violation = safety(rule, `${error.name}: ${error.message}`);
  violation.cause = error;
  return violation;
}
