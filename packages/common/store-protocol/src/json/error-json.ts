/** The JSON encoding of an error in an HTTP response: {"code": "KVD_…", "message": "…"}. */
import { ERROR_CODES, type ErrorCode } from '@kvd/protocol';
import { type ErrorReason, reasonOf } from '../error-reasons.js';

export interface ErrorJson {
  readonly code: ErrorCode;
  readonly message: string;
  readonly reason?: ErrorReason;
}

/** Parses a kvd error from JSON. Returns null for anything else. */
export function readErrorJson(json: unknown): ErrorJson | null {
  if (typeof json !== 'object' || json === null) return null;
  const { service, message, ...fields } = json as Readonly<Record<string, unknown>>;
  // A replica of kvd/log gives no code where a joining replica might read it, as when it refuses a connection without TLS.
  const code =
    fields['code'] ?? (service === 'kvd/log' && message !== undefined ? 'KVD_BAD_REQUEST' : undefined);
  const known = ERROR_CODES.find((each) => each === code);
  const reason = reasonOf(json);
  return known === undefined ? null : { code: known, message: String(message), ...(reason && { reason }) };
}
