/**
 * `kvctl bench`: measures a running cluster under load from this process. It uses keys of its own and removes
 * them afterwards.
 */
import type { KvdClient } from '@kvd/client';
import { RunSetupError } from '@kvd/load-generator';
import { Bench, benchFields, benchText, type BenchTarget } from '@kvd/load-generator/load';
import type { Context } from '../context.js';
import { describeError, EXIT, type ExitCode, unavailable } from '../errors.js';
import { fetchReplicaReports, textOf } from '../replicas.js';
import { StopHandler } from '../stop.js';
import { type BenchArgs, toBenchSettings } from './bench-setting.js';

/** Exits with 1 when no operation succeeded. When it is interrupted, it reports what it has measured. */
export async function bench(context: Context, args: BenchArgs): Promise<ExitCode> {
  const settings = toBenchSettings(args);
  const stop = new StopHandler(context.stop);
  const clients = await connectAll(context, settings.connections).catch((error: unknown) => {
    stop.dispose();
    throw error;
  });
  const run = new Bench(settings, clients, stop.signal);
  const {
    // All keys of this run begin with `prefix`. `meter` collects the measurements.
    keys: { prefix },
    meter,
  } = run;
  let exitCode: ExitCode | undefined;
  try {
    await run.loadKeys();
    if (stop.receivedSignal !== null) context.out.log('kvctl: interrupted before anything was measured');
    else {
      const target = await targetOf(context);
      const measured = await run.measure(context.timeoutMs);
      const runInfo = {
        ...measured,
        target,
        consistency: context.consistency,
        prefix,
        interrupted: stop.receivedSignal !== null,
      };
      await context.out.result(benchFields(settings, runInfo, meter), benchText(settings, runInfo, meter));
    }
    if (stop.receivedSignal !== null) exitCode = stop.exitCode;
  } catch (error) {
    throw error instanceof RunSetupError ? unavailable(error.message) : error;
  } finally {
    // From here on Ctrl-C ends kvctl at once.
    stop.dispose();
    if (!settings.keep)
      await run.removeKeys().catch((error: unknown) => {
        const { code, message } = describeError(error);
        context.out.log(
          `kvctl: not all keys were removed (${code}: ${message}); remove them with: kvctl del --prefix ${prefix}`,
        );
        exitCode = EXIT.unavailable;
      });
    await Promise.all(clients.map((client) => client.close()));
  }
  return exitCode ?? (meter.stats().count > 0 ? EXIT.done : EXIT.negative);
}

/** Opens `count` connections. If any fails, closes the rest and throws. */
async function connectAll(context: Context, count: number): Promise<readonly KvdClient[]> {
  const outcomes = await Promise.allSettled(Array.from({ length: count }, () => context.connect()));
  const clients = outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value] : []));
  const failed = outcomes.find((outcome) => outcome.status === 'rejected');
  if (failed === undefined) return clients;
  await Promise.all(clients.map((client) => client.close()));
  throw failed.reason;
}

/** Describes the cluster under test, for the benchmark report. */
async function targetOf({ endpoints, timeoutMs, stragglersMs, tls }: Context): Promise<BenchTarget> {
  const reports = await fetchReplicaReports(endpoints, timeoutMs, stragglersMs, tls);
  const reachable = reports.filter((report) => report.reachable);
  return {
    replicas: reports.length,
    reachable: reachable.length,
    leader: reachable.find((report) => report.status.role === 'leader')?.id ?? null,
    versions: [...new Set(reachable.map((report) => textOf(report, 'version')))],
  };
}
