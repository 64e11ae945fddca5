/**
 * etcd's Lease service (etcdserverpb/rpc.proto). TTLs are in seconds in this API.
 *
 * In the message definitions, the number in `int64(2)` is the protobuf field number. The last argument of `mutate()`,
 * `sendIdempotent()` and `read()` is the expected type of the result. etcd's lease ids have up to 63 bits and kvd's 53:
 * `leaseNumberOf()` converts to kvd's, and `leaseIdOf()` back. `caller` is the context of the client's call.
 */
import { type Lease, type LeaseId, LEASE_TTL_MS_MAX, rangeOfKey } from '@kvd/store-protocol';
import { bool, define, type Int64, int64, repeatedBytes, messages, safeInteger } from '../codec/message.js';
import { checkReadable, read } from '../kv/reads.js';
import { mutate, mutateAtRevision, sendIdempotent } from '../kv/writes.js';
import { ById, HeaderOnlyResponse, Empty, response } from '../codec/kv-messages.js';
import type { Caller } from '../ports.js';
import { leaseIdOf, leaseNumberOf } from './id-mapping.js';
import { stream, unary } from './method.js';
import { asStatus, isStatus, status, StatusError } from './status.js';

/** For `readLeases()`: as `lease`, selects all leases; as `after`, starts at the first one. */
const NO_LEASE = 0;
const SECOND_MS = 1_000;
/** etcd's minimum lease TTL. */
const TTL_SECONDS_MIN = 2;

/** The fields that the responses of LeaseGrant, LeaseKeepAlive and LeaseTimeToLive share. */
const LEASE = { ID: int64(2), TTL: safeInteger(3) };
const LeaseResponse = response(LEASE);

export const LEASES = [
  unary(
    'etcdserverpb.Lease/LeaseGrant',
    '/v3/lease/grant',
    define({ TTL: safeInteger(1), ID: int64(2) }),
    LeaseResponse,
    async (caller, { ID, TTL }) => {
      const ttlMs = Math.max(TTL, TTL_SECONDS_MIN) * SECOND_MS;
      if (ttlMs > LEASE_TTL_MS_MAX) throw status('leaseTtlTooLarge');
      // ID 0 asks the server to choose an id.
      const explicitId = ID === 0 ? {} : { id: BigInt(ID) };
      const { lease, revision } = await mutateAtRevision(caller, {
        type: 'lease-grant',
        ttlMs,
        ...explicitId,
      });
      return { header: caller.headers.at(revision), ID: ID === 0 ? lease : ID, TTL: ttlMs / SECOND_MS };
    },
  ),
  unary(
    'etcdserverpb.Lease/LeaseRevoke',
    '/v3/lease/revoke',
    ById,
    HeaderOnlyResponse,
    async (caller, { ID }) => {
      const { revision } = await mutate(
        caller,
        { type: 'lease-revoke', lease: leaseNumberOf(ID) },
        'deleted',
      );
      return { header: caller.headers.at(revision) };
    },
  ),
  // Responses are sent in request order.
  stream(
    'etcdserverpb.Lease/LeaseKeepAlive',
    '/v3/lease/keepalive',
    ById,
    LeaseResponse,
    (caller, responses) => {
      // Renewals run concurrently. This promise chain sends their responses one after the other.
      let previousResponse = Promise.resolve();
      return {
        onMessage({ ID }) {
          // Build the header before the renewal. A later revision might be one at which the lease has already expired.
          const header = caller.headers.now();
          const renewal = renew(caller, ID);
          previousResponse = previousResponse.then(async () => {
            const TTL = await renewal;
            if (TTL instanceof StatusError) responses.end(TTL);
            else responses.send({ header, ID, TTL });
          });
        },
        onEnd: () => void previousResponse.then(() => responses.end(null)),
      };
    },
  ),
  unary(
    'etcdserverpb.Lease/LeaseTimeToLive',
    '/v3/lease/timetolive',
    define({ ID: int64(1), keys: bool(2) }),
    response({ ...LEASE, grantedTTL: safeInteger(4), keys: repeatedBytes(5) }),
    async (caller, { ID, keys: wantsKeys }) => {
      // For id 0, kvd would return all leases.
      const [lease] = ID > 0 ? await readLeases(caller, leaseNumberOf(ID), NO_LEASE) : [];
      // TTL -1 is etcd's "no such lease". The full id is compared because two long ids can share one kvd number.
      if (lease === undefined || leaseIdOf(lease) !== ID) return { ID, TTL: -1 };
      const keys = wantsKeys ? lease.keys : [];
      await checkReadable(caller, keys.map(rangeOfKey));
      return {
        ID,
        TTL: Math.floor(lease.remainingMs / SECOND_MS),
        grantedTTL: Math.ceil(lease.ttlMs / SECOND_MS),
        keys,
      };
    },
  ),
  unary(
    'etcdserverpb.Lease/LeaseLeases',
    '/v3/lease/leases',
    Empty,
    response({ leases: messages(2, ById) }),
    async (caller) => {
      const leases: Lease[] = [];
      for (;;) {
        const page = await readLeases(caller, NO_LEASE, leases.at(-1)?.lease ?? NO_LEASE);
        if (page.length === 0) return { leases: leases.map((lease) => ({ ID: leaseIdOf(lease) })) };
        leases.push(...page);
      }
    },
  ),
];

/**
 * Renews a lease. Returns its new TTL in seconds, or 0 if the lease no longer exists, as etcd does. Any other failure
 * is returned, not thrown, so that the stream can report it in request order.
 */
async function renew(caller: Caller, id: Int64): Promise<number | StatusError> {
  try {
    const { ttlMs } = await sendIdempotent(
      caller,
      { type: 'lease-keep-alive', lease: leaseNumberOf(id) },
      'lease',
    );
    return Math.ceil(ttlMs / SECOND_MS);
  } catch (error) {
    return isStatus(error, 'leaseNotFound') ? 0 : asStatus(error, caller.userId);
  }
}

/** Reads the lease with the id `lease`. With NO_LEASE, reads a page of the leases whose ids are above `after`. */
async function readLeases(caller: Caller, lease: LeaseId, after: LeaseId): Promise<readonly Lease[]> {
  return (await read(caller, { type: 'leases', consistency: 'linearizable', lease, after }, 'leases')).leases;
}
