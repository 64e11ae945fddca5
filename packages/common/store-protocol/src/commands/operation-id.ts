/**
 * The text form of an operation id, SESSION.SEQUENCE. Each client numbers the writes of its session, so `12.3` is the
 * third write of session 12. After a timeout, a client uses the id to ask whether that write was applied.
 */

/** The id of an operation, for `kvctl outcome` and KvdClient.outcome(). */
export function operationId(session: number, sequence: number): string {
  return `${session}.${sequence}`;
}

/** The session and sequence in an operation's id. Null when the text is not one. */
export function parseOperationId(
  text: string,
): { readonly session: number; readonly sequence: number } | null {
  const [, session = 0, sequence = 0] = /^([1-9]\d{0,15})\.([1-9]\d{0,15})$/.exec(text) ?? [];
  const id = { session: Number(session), sequence: Number(sequence) };
  return id.session > 0 && Number.isSafeInteger(id.session) && Number.isSafeInteger(id.sequence) ? id : null;
}
