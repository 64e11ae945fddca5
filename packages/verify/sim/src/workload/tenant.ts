/**
 * The simulator's quota workload. A tenant is a client whose auth token has a quota on stored keys and bytes. It writes
 * keys, queue jobs and entries of a journal (an append-only stream), runs into its quota, and deletes some data again.
 * Tenants overwrite each other's keys while an admin changes their quotas and permissions.
 *
 * Nothing is checked here. The reference model (quota-model.ts) determines which writes must be rejected, and each
 * token's usage after each log slot.
 */
import { type Command, type Grant, NO_ORIGIN, op, tokenIdOf, type TxnOperation } from '@kvd/store-protocol';
import type { Random } from '../run/random.js';
import type { CallCallback } from './caller.js';
import { bytes } from './keys.js';
import { keyed, resultOf, type WorkloadTask } from './requests.js';
import { unconditional } from './transactions.js';
import { moveJob } from './move-job.js';

const QUEUE = 'tenants';
const QUEUE_PREFIX = `kvd/queue/${QUEUE}/`;
const PREFIXES = ['own/', 'shared/', QUEUE_PREFIX, 'kvd/journal/tenants/'] as const;
/** The legitimate errors for these commands. KVD_LEVEL_TOO_LOW means that the cluster version is too old. */
const EXPECTED_ERRORS = [
  'KVD_FORBIDDEN',
  'KVD_UNAUTHENTICATED',
  'KVD_LEVEL_TOO_LOW',
  'KVD_LEASE_NOT_FOUND',
  'KVD_NOT_AN_INTEGER',
  'KVD_BAD_REQUEST',
] as const;

/** Creates a token, enables authentication, grants a lease, and then sends 8 to 30 random commands. */
export function performTenant({ caller, index, random, ttlMs = 0, done }: WorkloadTask): void {
  // A tenant runs for a long time, so let the client start its next operation now.
  done();
  // `origin` would be a session and sequence number. These commands use an idempotency key (`keyed()`) instead.
  const origin = NO_ORIGIN;
  const name = `tenant-${index}`;
  const token = tokenIdOf(name);
  let sent = 0;

  // The token's permissions. It never expires (`endsMs: 0`) and has no request rate limit (`rate: 0`).
  const rights = { admin: false, grants: grantsOf(PREFIXES), endsMs: 0, rate: 0 };
  asAdmin({ type: 'token-create', origin, name, token, rights, quota: drawQuota(random) }, (outcome) => {
    if (outcome === 'ok') enableAuth();
  });

  function enableAuth(): void {
    asAdmin({ type: 'auth-enable', origin, name: 'root', token: tokenIdOf('root') }, grantLease);
  }

  function grantLease(): void {
    asTenant({ type: 'lease-grant', origin, ttlMs }, (_, response) => {
      const lease = resultOf(response, 'lease')?.lease;
      if (lease !== undefined) sendCommands(lease, random.integer(8, 30));
    });
  }

  /** Sends `left` more commands, one at a time, and then sometimes revokes the token. */
  function sendCommands(lease: number, left: number): void {
    if (caller.isRetired) return;
    if (left === 0) {
      if (random.chance(0.5)) asAdmin({ type: 'token-revoke', origin, name }, () => undefined);
      return;
    }
    const next = (): void =>
      caller.clock.after(random.between(0, ttlMs / 20), () => sendCommands(lease, left - 1));
    if (random.chance(0.12)) asAdmin(drawChange(random, name), next);
    else asTenant(drawWrite(random, `${index}.${sent}`, lease), next);
  }

  function asAdmin(command: Command, end: CallCallback): void {
    caller.mutate(keyed(`${name}-${sent++}`, command), { retrySafe: true, accepts: EXPECTED_ERRORS }, end);
  }

  function asTenant(command: Command, end: CallCallback): void {
    caller.mutate(
      keyed(`${name}-${sent++}`, command),
      { retrySafe: true, accepts: EXPECTED_ERRORS, token },
      end,
    );
  }
}

function grantsOf(prefixes: readonly string[]): Grant[] {
  return prefixes.map((prefix) => ({ access: 'write', prefix: bytes(prefix) }));
}

/** In a quota, 0 means unlimited. */
function drawQuota(random: Random) {
  return { maxKeys: random.pick([0, 2, 4, 8]), maxBytes: random.pick([0, 150, 400, 900]), rateBytes: 0 };
}

/** Generates a change of the quota or of the permissions: fewer prefixes, or only part of one. */
function drawChange(random: Random, name: string): Command {
  // Null leaves the token's expiry and rate limit unchanged.
  const limits = { endsMs: null, rate: null };
  const origin = NO_ORIGIN;
  if (random.chance(0.5)) return { type: 'token-limit', origin, name, limits, quota: drawQuota(random) };
  const grants = grantsOf(random.sample([...PREFIXES, 'shared/1'], 4));
  return { type: 'token-update', origin, name, rights: { admin: false, grants, ...limits } };
}

/** `unique` appears in no other write of the run, so that the journal checker can distinguish entries. */
function drawWrite(random: Random, unique: string, lease: number): Command {
  const origin = NO_ORIGIN;
  const key = `${random.pick(['own', 'shared', 'shared'])}/${random.integer(0, 4)}`;
  const value = unique + '.'.repeat(random.pick([0, 10, 60, 200]));
  const txn = (...operations: TxnOperation[]): Command => ({
    type: 'txn',
    origin,
    ...unconditional(...operations),
  });
  const job = `job-${random.integer(0, 2)}`;
  // A plain put is listed twice, to make it twice as likely.
  const writes: readonly (() => Command)[] = [
    () => ({ type: 'put', origin, key: bytes(key), value: bytes(value) }),
    () => ({ type: 'put', origin, key: bytes(key), value: bytes(value) }),
    () => ({ type: 'delete', origin, key: bytes(key) }),
    () => txn(op.put(key, value, { lease }), op.add('shared/sum', 995)),
    () => txn(op.deleteRange({ prefix: 'own/' }), op.put('shared/0', value)),
    // Appends to the journal that has the same name as the queue.
    () => txn(op.append(QUEUE, value)),
    () => txn(op.enqueue(QUEUE, value, { id: job, keepMs: 0, delayMs: random.pick([0, 0, 300]) })),
    // Registers a queue worker with concurrency (`room`) 2, so that jobs are dispatched.
    () => txn(op.put(`${QUEUE_PREFIX}worker/${lease.toString(16)}`, '{"room":2}', { lease })),
    () => txn(moveJob(QUEUE, job, random.pick(['done', 'failed', 'waiting']), { value })),
  ];
  if (random.chance(0.95)) return random.pick(writes)();
  // Rarely, create a schedule, which adds a job every 900 ms with the data in `scheduled/`. The schedule is attached to
  // the lease, because it would otherwise keep the run from becoming idle.
  return txn(
    op.put(`${QUEUE_PREFIX}schedule/${unique}`, '{"everyMs":900}', { lease }),
    op.put(`${QUEUE_PREFIX}scheduled/${unique}`, JSON.stringify(value), { lease }),
  );
}
