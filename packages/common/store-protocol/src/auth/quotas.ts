/** Quotas: limits on how much a token may store and write (AUTH.md, "Quotas"). */
import { type Decoded, KvdError, optional, record, uint } from '@kvd/protocol';
import { reasonOf } from '../error-reasons.js';

// The strings name the fields in decoding errors.
const [maxKeys, maxBytes, rateBytes] = [uint('most keys'), uint('most bytes'), uint('bytes a second')];

/** `rateBytes` limits the bytes written per second. In each field, 0 means no limit. */
export const quotaCodec = record('quota', { maxKeys, maxBytes, rateBytes });
export type Quota = Decoded<typeof quotaCodec>;
export const NO_QUOTA: Quota = { maxKeys: 0, maxBytes: 0, rateBytes: 0 };

/** Null fields are left unchanged. */
export const quotaUpdateCodec = record('quota', {
  maxKeys: optional(maxKeys),
  maxBytes: optional(maxBytes),
  rateBytes: optional(rateBytes),
});
export type QuotaUpdate = Decoded<typeof quotaUpdateCodec>;

export function updatedQuota(before: Quota, update: QuotaUpdate | undefined): Quota {
  return {
    maxKeys: update?.maxKeys ?? before.maxKeys,
    maxBytes: update?.maxBytes ?? before.maxBytes,
    rateBytes: update?.rateBytes ?? before.rateBytes,
  };
}

/** The number of keys charged to a token, and the total bytes of those keys and their values. */
export const storageUsageCodec = record('use', { keys: uint('keys'), bytes: uint('bytes') });
export type TokenStorageUsage = Decoded<typeof storageUsageCodec>;

/** True if `thrown` is a quota error. Its code is KVD_FORBIDDEN. */
export function isQuotaError(thrown: unknown): boolean {
  return thrown instanceof KvdError && isOverQuota(thrown);
}

export function isOverQuota(error: Pick<KvdError, 'code' | 'message'>): boolean {
  return reasonOf(error) === 'quota-exceeded';
}

export const UNCHANGED_QUOTA: QuotaUpdate = { maxKeys: null, maxBytes: null, rateBytes: null };
