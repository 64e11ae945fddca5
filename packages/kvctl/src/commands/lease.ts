/** `kvctl lease`: grants, renews, shows, lists and revokes leases. */
import type { LeaseStatus } from '@kvd/client';
import { leaseJson } from '@kvd/protocol';
import { CONNECTS, CHANGES, READS } from '../cli/define/globals.js';
import { leaseOf, readOr, ttlOf } from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/command-table.js';
import type { Context } from '../context.js';
import type { ExitCode } from '../errors.js';
import { printable } from '../io/bytes.js';

const leaseId = readOr('the lease id that lease grant printed', undefined, leaseOf);
const ENDED = 'Exits with 1 when the lease has expired or was revoked.';

export const LEASES: CommandRows = {
  'lease grant <seconds>': command({
    about: 'grant a lease and print its id',
    uses: CONNECTS,
    has: { seconds: readOr('the time to live (TTL) in seconds', undefined, ttlOf) },
    more: 'kvctl put --lease attaches keys, which are deleted when the lease expires.',
    run: (context, { seconds: ttlMs }) =>
      context.withClient(async (client) => {
        // kvctl does not renew the lease, which outlives this process. A user who needs it for longer must renew it.
        const lease = String((await client.lease.grant({ ttlMs, ...context.note })).id);
        await context.out.result({ lease, ttlMs }, lease);
      }),
  }),

  'lease revoke <lease>': command({
    about: 'revoke a lease and delete its keys',
    uses: CHANGES,
    has: { lease: leaseId },
    run: (context, { lease }) =>
      context.withClient(async (client) => {
        const { revision, deleted } = await client.lease.revoke(lease, context.note);
        await context.out.result(
          { lease: String(lease), ttlMs: 0, revision, deleted },
          `deleted ${deleted}, revision ${revision}`,
        );
      }),
  }),

  'lease keep-alive <lease>': command({
    about: 'renew a lease for its full TTL',
    uses: CONNECTS,
    has: { lease: leaseId },
    more: ENDED,
    run: (context, { lease }) =>
      context.withClient(async (client) => {
        await client.lease.keepAlive(lease);
        const { ttlMs } = (await client.lease.show(lease)) ?? {};
        if (ttlMs === undefined) return ended(context, lease);
        return context.out.result({ lease: String(lease), ttlMs }, `renewed for ${ttlMs / 1_000} s`);
      }),
  }),

  'lease show <lease>': command({
    about: "show a lease's remaining TTL and its keys",
    uses: READS,
    has: { lease: leaseId },
    more: ENDED,
    run: (context, { lease }) =>
      context.withClient(async (client) => {
        const status = await client.lease.show(lease);
        return status === undefined ? ended(context, lease) : printLease(context, status, true);
      }),
  }),

  'lease list': command({
    about: 'list all leases',
    uses: READS,
    run: (context) =>
      context.withClient(async (client) => {
        for await (const status of client.lease.list()) await printLease(context, status, false);
      }),
  }),
};

function ended({ out }: Context, id: number): ExitCode {
  return out.negative('KVD_LEASE_NOT_FOUND', `lease ${id} has expired, was revoked or never existed`);
}

function printLease(
  { out }: Context,
  { id, ttlMs, remainingMs, keys }: LeaseStatus,
  withKeys: boolean,
): Promise<void> {
  const lines = [
    `${id}\t${remainingMs / 1_000} s left of ${ttlMs / 1_000} s`,
    ...(withKeys ? keys.map(printable) : []),
  ];
  return out.result(leaseJson({ lease: id, ttlMs, remainingMs, keys }, withKeys), lines.join('\n  '));
}
