/** The entry point of `kvd/log`. */
import { addAbortListener } from 'node:events';
import { existsSync } from 'node:fs';
import {
  type Asker,
  badUsage,
  Certificates,
  givenListenAddressOf,
  type JoinWaitListener,
  openReplicaDirectory,
  ProtectedMode,
  queryAll,
  requireReplicaPlatform,
} from '@kvd/host';
import { LOG_VERIFIER } from '@kvd/log-directory';
import { untilAborted } from '@kvd/machine';
import { KvdError, withCause } from '@kvd/protocol';
import { requireRealTimers } from '@kvd/socket';
import { asKvdError } from './errors.js';
import { EventOutput } from './event-output.js';
import { type HostContext, LogHost } from './log-host.js';
import { Log } from './log.js';
import { openMachineDirectory } from './machine-directory.js';
import type { OpenLogOptions } from './options.js';
import { readOptions } from './read-options.js';

const REMEDY_IF_ALONE =
  'restore a backup with restoreLog(). replayLog() makes one of what is still readable, which inspectLog() shows. If the cluster does have other members, give join';

/** Stands in if `apply` returns no promise. */
type NoPromise = 'no promise';

/** Refuses an `apply` that returns a promise. It infers what that resolves to, because a condition on `Result` would refuse generic code too. */
type SynchronousApply<Promised> = {
  readonly machine: {
    apply(...args: never): Promise<Promised> | NonNullable<unknown> | null | undefined | void;
  };
} & ([Promised] extends [NoPromise]
  ? unknown
  : { readonly machine: { readonly apply: 'must be synchronous' } });

/**
 * Starts a replica of a replicated log in this process. It keeps the process alive until it is closed.
 *
 * Resolves once the machine has been recovered from this replica's disk, also without a quorum. It may still lack the
 * latest commands, for which `read()` waits. In a cluster of one, it has applied every command.
 *
 * @example
 * import { text } from 'node:stream/consumers';
 *
 * let total = 0;
 * const log = await openLog({
 *   data: 'data/counter',
 *   machine: {
 *     apply: (amount: number) => (total += amount),
 *     snapshot: () => [Buffer.from(String(total))],
 *     restore: async (chunks) => void (total = Number(await text(chunks))),
 *   },
 * });
 * await log.submit(5);
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown or invalid, `peers` or `join` does not fit the members, the
 *   machine belongs to another log, or the port is beyond loopback and has neither TLS nor `insecure`.
 *   KVD_STORAGE: the directory is in use, is unusable,
 *   or belongs to the key-value store or to another replica or cluster. KVD_WRONG_CLUSTER: `join` names a replica of
 *   the key-value store.
 *   KVD_UNAVAILABLE: the port is in use, or the replica was removed from its cluster. KVD_CLOSED: `signal` fired. If the
 *   machine fails during recovery, its exception is the error's `cause`. Nothing stays open after any of these.
 */
export async function openLog<Command = unknown, Result = unknown, Event = unknown, Promised = NoPromise>(
  options: OpenLogOptions<Command, Result, Event> & SynchronousApply<Promised>,
): Promise<Log<Command, Result, Event>> {
  /** What the start is waiting for: each address of `join`, or the replica's own. */
  const waits = new Map<string, string>();
  // The replica keeps the signal that it is given. This one never fires once the log is open.
  const startup = new AbortController();
  const given: unknown = options?.signal;
  const link =
    given instanceof AbortSignal ? addAbortListener(given, () => startup.abort(given.reason)) : null;
  try {
    const context = await openContext(options, startup.signal, (address, reason) =>
      waits.set(address, `; it could not join through ${address}: ${reason}`),
    );
    waits.clear();
    const host = new LogHost<Command, Result>(context);
    await host.start(options.machine, (reason) => {
      waits.set('', `; it was ${reason}`);
      process.emitWarning(`openLog() is ${reason}`, { code: 'KVD_UNAVAILABLE' });
    });
    return new Log(host);
  } catch (error) {
    // JavaScript callers may pass no options at all.
    if (options?.signal?.aborted !== true) throw asKvdError(error);
    throw withCause(
      new KvdError(
        'KVD_CLOSED',
        `openLog() was canceled by its signal${[...waits.values()].join('')}`,
        'not-done',
      ),
      options.signal.reason,
    );
  } finally {
    link?.[Symbol.dispose]();
  }
}

async function openContext<Command, Result>(
  given: OpenLogOptions<Command, Result>,
  signal: AbortSignal,
  onJoinWait: JoinWaitListener,
): Promise<HostContext> {
  requireReplicaPlatform();
  requireRealTimers();
  // Only a restart needs this program, but that would be a bad time to miss it.
  if (!existsSync(LOG_VERIFIER))
    throw badUsage(
      `${LOG_VERIFIER} is missing; if this program is bundled, mark the package kvd as external`,
    );
  const options = await readOptions(given);
  const certificates = options.tls === null ? null : new Certificates(options.tls, options.nameOf);
  const protectedMode = new ProtectedMode(options, certificates);
  // Binding checks this too, but by then the directory has been created.
  await untilAborted(protectedMode.checkAddress(givenListenAddressOf(options)), signal);
  await certificates?.loadRevocations();
  const asker: Asker = { service: 'kvd/log', certificates, signal };
  const namesOthers =
    (options.join ?? []).length > 0 || options.peerAddresses.some(({ id }) => id !== options.id);
  const alone = namesOthers ? {} : { remedyIfAlone: REMEDY_IF_ALONE };
  const trace = new EventOutput(given.log, options);
  try {
    const directory = await openReplicaDirectory(options, {
      trace,
      asker,
      onJoinWait,
      open: (request) => openMachineDirectory(options.dataDirectory, { ...request, ...alone }, { signal }),
    });
    const context = { options, directory, asker, trace, protectedMode };
    await refuseOtherCluster(context);
    return context;
  } catch (error) {
    trace.close();
    throw error;
  }
}

/** A member needs no discovery. But if `join` leads to another cluster, `data` is probably the wrong directory. */
async function refuseOtherCluster({ options, directory: { opened }, asker }: HostContext): Promise<void> {
  if (options.join === null || opened.clusterId === '') return;
  const found = await queryAll(options.join, () => undefined, asker);
  if (found === null || found.clusterId === opened.clusterId) return;
  await opened.close();
  throw new KvdError(
    'KVD_STORAGE',
    `${options.dataDirectory} belongs to cluster ${opened.clusterId}, but join leads to cluster ${found.clusterId}`,
  );
}
