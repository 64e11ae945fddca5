/**
 * Reasons tell apart errors that have the same code. Code branches on reasonOf(), never on a message.
 *
 * HTTP errors carry their reason. Those of the binary protocol have no field for it.
 * This file is the only place that recognizes a reason by its message.
 */
import type { ErrorCode } from '@kvd/protocol';

/** The part of a message that stands for a reason. Released clients match these too, so they never change. */
export const REASON_TEXTS = {
  'quota-exceeded': 'quota exceeded',
  'unread-signals': 'has unread signals',
  'token-required': 'this cluster asks for a token',
  'protected-mode': 'this replica is in protected mode',
} as const;

const MATCHERS = {
  'quota-exceeded': ['KVD_FORBIDDEN', new RegExp(`^${REASON_TEXTS['quota-exceeded']}`)],
  // The message begins with the job's id, which may be any text.
  'unread-signals': [
    'KVD_CONDITION_FALSE',
    new RegExp(`${REASON_TEXTS['unread-signals']}; nothing was changed$`),
  ],
  'token-required': ['KVD_UNAUTHENTICATED', new RegExp(REASON_TEXTS['token-required'])],
  'protected-mode': ['KVD_UNAUTHENTICATED', new RegExp(REASON_TEXTS['protected-mode'])],
  'unknown-member-change': ['KVD_BAD_REQUEST', /type: must be one of/],
} as const satisfies Record<string, readonly [ErrorCode, RegExp]>;

export type ErrorReason = keyof typeof MATCHERS;

const ERROR_REASONS = Object.keys(MATCHERS) as readonly ErrorReason[];

/** The reason of a KvdError, an error result or an HTTP error. Undefined if it has none, or is anything else. */
export function reasonOf(error: unknown): ErrorReason | undefined {
  const { code, message, reason } = Object(error) as Readonly<Record<string, unknown>>;
  return ERROR_REASONS.find((each) => {
    const [expectedCode, pattern] = MATCHERS[each];
    return code === expectedCode && (reason === undefined ? pattern.test(String(message)) : reason === each);
  });
}
