/** A failure of the application's code, as opposed to one of the log. */
import { messageOf } from '@kvd/protocol';
import { Violation } from '../checkers/violation.js';

export class Mistake extends Violation {
  constructor(
    rule: 'result' | 'events' | 'state' | 'snapshot' | 'hash' | 'timer' | 'invariant' | 'rejection' | 'call',
    message: string,
  ) {
    super('safety', rule, message);
  }
}

/** `what` has thrown `cause`. */
export function failedCall(what: string, cause: unknown, rule: 'invariant' | 'call' = 'call'): Mistake {
  return Object.assign(new Mistake(rule, `${what}: ${messageOf(cause)}`), { cause });
}
