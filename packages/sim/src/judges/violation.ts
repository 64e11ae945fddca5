import { InvariantError } from '@kvd/paxos';

/**
 * What a simulation can find. `safety`: something wrong happened. `liveness`: something did not happen in
 * time.
 */

export class Violation extends Error {
  constructor(
    readonly kind: 'safety' | 'liveness',
    /** A stable word for what was broken: the number of an invariant, or a name. */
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
 * Turns anything that was thrown into a violation. Besides judges, assertions of the product throw, and bugs
 * do.
 */
export function asViolation(thrown: unknown): Violation {
  if (thrown instanceof Violation) return thrown;
  const error = thrown instanceof Error ? thrown : new Error(String(thrown));
  const rule = error instanceof InvariantError ? error.rule : 'exception';
  const violation = safety(rule, `${error.name}: ${error.message}`);
  violation.cause = error;
  return violation;
}
