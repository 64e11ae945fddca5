/** `kvctl lease`: grants, renews, shows, lists and revokes leases. */
import type { LeaseStatus } from '@kvd/client';
import { leaseJson } from '@kvd/store-protocol';
import { CONNECTION_OPTIONS, WRITE_OPTIONS, READ_OPTIONS } from '../cli/define/globals.js';
import { parseLeaseId, parsedOr, parseTtl } from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/command-table.js';
import type { Context } from '../context.js';
import type { ExitCode } from '../errors.js';
import { printable } from '../io/bytes.js';

/** An argument without a default is required. */
const NO_DEFAULT = undefined;
const leaseId = parsedOr('the lease id that lease grant printed', NO_DEFAULT, parseLeaseId);
const NOT_FOUND_HELP = 'Exits with 1 when the lease has expired or was revoked.';

export const LEASE_COMMANDS: CommandRows = {
  'lease grant <seconds>': command({
    summary: 'grant a lease and print its id',
    globalOptions: CONNECTION_OPTIONS,
    options: { seconds: parsedOr('the time to live (TTL) in seconds', NO_DEFAULT, parseTtl) },
    epilogue: 'kvctl put --lease attaches keys, which are deleted when the lease expires.',
    // parseTtl() has converted the seconds to ms.
    run: (context, { seconds: ttlMs }) =>
      context.withClient(async (client) => {
        // The lease outlives this process, and nothing renews it unless the user runs `kvctl lease keep-alive`.
        const lease = String((await client.lease.grant({ ttlMs, ...context.changeOptions })).id);
        await context.out.result({ lease, ttlMs }, lease);
      }),
  }),

  'lease revoke <lease>': command({
    summary: 'revoke a lease and delete its keys',
    globalOptions: WRITE_OPTIONS,
    options: { lease: leaseId },
    run: (context, { lease }) =>
      context.withClient(async (client) => {
        const { revision, deleted } = await client.lease.revoke(lease, context.changeOptions);
        await context.out.result(
          { lease: String(lease), ttlMs: 0, revision, deleted },
          `deleted ${deleted}, revision ${revision}`,
        );
      }),
  }),

  'lease keep-alive <lease>': command({
    summary: 'renew a lease for its full TTL',
    globalOptions: CONNECTION_OPTIONS,
    options: { lease: leaseId },
    epilogue: NOT_FOUND_HELP,
    run: (context, { lease }) =>
      context.withClient(async (client) => {
        await client.lease.keepAlive(lease);
        // Look up the TTL in order to print it. The lease may have ended since the renewal.
        const { ttlMs } = (await client.lease.show(lease)) ?? {};
        if (ttlMs === undefined) return reportLeaseNotFound(context, lease);
        return context.out.result({ lease: String(lease), ttlMs }, `renewed for ${ttlMs / 1_000} s`);
      }),
  }),

  'lease show <lease>': command({
    summary: "show a lease's remaining TTL and its keys",
    globalOptions: READ_OPTIONS,
    options: { lease: leaseId },
    epilogue: NOT_FOUND_HELP,
    run: (context, { lease }) =>
      context.withClient(async (client) => {
        const status = await client.lease.show(lease);
        if (status === undefined) return reportLeaseNotFound(context, lease);
        return printLease(context, status, { withKeys: true });
      }),
  }),

  'lease list': command({
    summary: 'list all leases',
    globalOptions: READ_OPTIONS,
    run: (context) =>
      context.withClient(async (client) => {
        for await (const status of client.lease.list())
          await printLease(context, status, { withKeys: false });
      }),
  }),
};

function reportLeaseNotFound({ out }: Context, id: number): ExitCode {
  return out.negative('KVD_LEASE_NOT_FOUND', `lease ${id} has expired, was revoked or never existed`);
}

function printLease(
  { out }: Context,
  { id, ttlMs, remainingMs, keys }: LeaseStatus,
  { withKeys }: { readonly withKeys: boolean },
): Promise<void> {
  const lines = [
    `${id}\t${remainingMs / 1_000} s left of ${ttlMs / 1_000} s`,
    ...(withKeys ? keys.map(printable) : []),
  ];
  return out.result(leaseJson({ lease: id, ttlMs, remainingMs, keys }, withKeys), lines.join('\n  '));
}
