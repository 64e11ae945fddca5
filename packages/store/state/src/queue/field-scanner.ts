/**
 * Reads integer fields that the state machine has written in a known order and spelling, at the beginning or the end of
 * a JSON value. The rest of such a value is a user's data or result: it may be large or invalid, and is never parsed.
 *
 * For example, on `{"untilMs":17,"keepMs":0,…`, `digitsAfter('{"untilMs":')` returns '17', and
 * `digitsAfter(',"keepMs":')` then returns '0'. records.ts reads the stored records of jobs this way.
 */
export class FieldScanner {
  /** @param rest the text that has not been consumed yet */
  constructor(public rest: string) {}

  /** Consumes `literal` and the digits after it, and returns the digits. Returns null if either is missing. */
  digitsAfter(literal: string, digitsMax = Number.POSITIVE_INFINITY): string | null {
    if (!this.rest.startsWith(literal)) return null;
    const start = literal.length;
    let end = start;
    while (end - start < digitsMax && isDigit(this.rest.charAt(end))) end += 1;
    if (end === start) return null;
    const digits = this.rest.slice(start, end);
    this.rest = this.rest.slice(end);
    return digits;
  }
}

function isDigit(character: string): boolean {
  return character >= '0' && character <= '9';
}
