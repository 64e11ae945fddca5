/**
 * `kvctl chaos`: shows and changes the fault injection settings of running replicas, through /v1/chaos. With fault
 * injection on, a replica stops its own Paxos roles at random: in each interval a failure occurs with probability
 * `failRate`, and the failed role stays down for `downMs`.
 */
import { CONNECTION_OPTIONS } from '../cli/define/globals.js';
import { flag, fraction, HOUR_MS, optionalText, number } from '../cli/option-kinds.js';
import { REPLICA_ID_MAX } from '../cli/peers.js';
import { command, type OptionKind, type CommandRows } from '../cli/command-table.js';
import { type Context, defined } from '../context.js';
import { CliError, EXIT, unavailable, usage } from '../errors.js';
import { httpCall, type Method, parseObject } from '../http.js';
import type { ReplicaReport } from '../replicas.js';

export const ROLES = ['acceptor', 'learner', 'proposer'] as const;

const replica = (describe: string): OptionKind<number | undefined> => number(describe, 1, REPLICA_ID_MAX);

export const CHAOS_COMMANDS: CommandRows = {
  'chaos show': command({
    summary: 'show the fault injection settings',
    globalOptions: CONNECTION_OPTIONS,
    isDefault: true,
    options: { replica: replica('show only this replica [all replicas]') },
    run: async (context, { replica: id }) => {
      const reports = id === undefined ? await context.replicas() : [await replicaOf(context, id)];
      for (const report of reports) {
        if (report.reachable) await printSettings(context, report, 'GET');
        // The id is 0 if it is unknown.
        else context.out.log(`kvctl: replica ${report.id || report.address}: ${report.error}`);
      }
      return reports.some((report) => report.reachable) ? EXIT.done : EXIT.unavailable;
    },
  }),

  'chaos set': command({
    summary: "change a replica's fault injection settings",
    globalOptions: CONNECTION_OPTIONS,
    options: {
      replica: replica('change this replica (required)'),
      'fail-rate': fraction('probability of a failure in each interval, 0 to 1'),
      'interval-ms': number('length of an interval in ms', 10, HOUR_MS),
      'down-ms': number('keep a role down for this many ms', 1, HOUR_MS),
      roles: optionalText('choose which roles fail: a list of acceptor, learner, proposer'),
      off: flag('stop the failures'),
    },
    epilogue: 'Settings that are not given stay as they are.',
    run: async (context, { replica: id, off, failRate, intervalMs, downMs, roles: typed }) => {
      if (id === undefined) throw usage('chaos set needs --replica N, one replica at a time');
      if (off && failRate !== undefined) throw usage('--off and --fail-rate are mutually exclusive');
      const roles = typed?.split(',').map((role) => role.trim());
      const unknown = roles?.find((role) => !ROLES.some((known) => known === role));
      if (unknown !== undefined) throw usage(`--roles: '${unknown}' is not one of ${ROLES.join(', ')}`);
      const change = defined({
        failRate: off ? 0 : failRate,
        intervalMs,
        downMs,
        roles: roles && [...new Set(roles)],
      });
      if (Object.keys(change).length === 0) throw usage('chaos set needs a setting, or --off');
      await printSettings(context, await replicaOf(context, id), 'PUT', change);
    },
  }),

  'chaos campaign': command({
    summary: 'make a replica start an election now',
    globalOptions: CONNECTION_OPTIONS,
    options: { replica: replica('choose the replica (required)') },
    run: async (context, { replica: id }) => {
      if (id === undefined) throw usage('chaos campaign needs --replica N');
      await call(context, await replicaOf(context, id), 'POST', '/v1/chaos/campaign');
      await context.out.result({ id, campaign: true }, `replica ${id} is campaigning`);
    },
  }),
};

/**
 * Finds a replica by id.
 * @throws CliError unavailable if it does not respond
 */
async function replicaOf(context: Context, id: number): Promise<ReplicaReport> {
  const reports = await context.replicas();
  const report = reports.find((candidate) => candidate.id === id);
  if (report?.reachable) return report;
  if (report !== undefined) throw unavailable(`replica ${id}: ${report.error}`);
  const unreachable = reports
    .filter(({ reachable }) => !reachable)
    .map(({ address, error }) => `${address}: ${error}`);
  const details = unreachable.length === 0 ? '' : ` (${unreachable.join('; ')})`;
  throw unavailable(`no replica ${id} is known at ${context.endpoints.join(', ')}${details}`);
}

/** Sends an HTTP request to one replica, with `change` as its JSON body. Returns the response body. */
async function call(
  { timeoutMs, tls }: Context,
  { id, address }: ReplicaReport,
  method: Method,
  target: string,
  change?: object,
): Promise<string> {
  const { status, body } = await httpCall(method, address, target, timeoutMs, change, { tls }).catch(
    (error: Error) => {
      throw unavailable(`replica ${id}: ${error.message}`);
    },
  );
  if (status >= 300)
    throw new CliError(EXIT.refused, 'KVCTL_HTTP', `replica ${id}: HTTP ${status} ${body.trim()}`);
  return body;
}

/** Reads or changes the settings of a replica, and prints them. */
async function printSettings(
  context: Context,
  report: ReplicaReport,
  method: Method,
  change?: object,
): Promise<void> {
  const settings = parseObject(await call(context, report, method, '/v1/chaos', change));
  const { failRate, intervalMs, downMs, roles } = settings;
  const summary = `fail-rate ${String(failRate)}, interval ${String(intervalMs)} ms, down ${String(downMs)} ms, roles ${String(roles)}`;
  await context.out.result(
    { id: report.id, ...settings },
    `replica ${report.id}: ${failRate === 0 ? 'off' : summary}`,
  );
}
