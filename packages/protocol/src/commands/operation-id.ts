/** The text form of an operation id, SESSION.SEQUENCE, with which a client queries the outcome of a mutation. */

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
