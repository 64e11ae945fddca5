/** Runs a MachineReplica in a ReplicaHost: the order of its startup and shutdown, and the reason for which it stops. */
import { randomInt } from 'node:crypto';
import {
  type Asker,
  badUsage,
  buildVersion,
  type DiscoveredCluster,
  logOptionsOf,
  NO_ADDRESS,
  ownHostNames,
  parseAddress,
  type ProtectedMode,
  type ReplicaDirectory,
  ReplicaHost,
} from '@kvd/host';
import { WitnessState } from '@kvd/log-core';
import { type Machine, type MachinePorts, MachineReplica, untilAborted } from '@kvd/machine';
import { BufferPool, KvdError } from '@kvd/protocol';
import { clearTimeout, exactSteadyMs, performance, setImmediate, setTimeout, sleep } from '@kvd/socket';
import { asStoreError, DURABILITY } from '@kvd/storage';
import type { AdminPorts } from './admin/admin-api.js';
import { LogShipping } from './archive/log-shipping.js';
import { ClientPort } from './clients/client-port.js';
import { asKvdError, hostError } from './errors.js';
import type { EventOutput } from './event-output.js';
import { LagTracker } from './lag-tracker.js';
import { hasLostLog, type MachineDirectory } from './machine-directory.js';
import { metricsPage } from './machine-metrics.js';
import { PeerPort } from './peer-port.js';
import type { LibraryOptions } from './read-options.js';
import { ScavengePacer } from './scavenge-pacer.js';

/** How long a sole voter may need to elect itself, in addition to ten election timeouts. */
const SOLE_ELECTION_MS = 30_000;
const LEADERSHIP_POLL_MS = 5;
const REPLAY_MS_MAX = 3_600_000;
/** How long a shutdown waits for a snapshot() or restore() that is running. */
const MACHINE_WAIT_MS = 3_000;

/** The machines of the logs that are open in this process. */
const machinesInUse = new WeakSet<object>();

/** What is open before the host is created. The host closes it. */
export interface HostContext {
  readonly options: LibraryOptions;
  readonly directory: ReplicaDirectory<MachineDirectory>;
  readonly asker: Asker;
  readonly trace: EventOutput;
  readonly protectedMode: ProtectedMode;
}

export class LogHost<Command, Result> {
  /** Called inside the main loop, when the leader or the members may have changed. */
  onChange: () => void = () => undefined;
  /** Resolves once the directory and the port are released, with the failure that caused it, if there was one. */
  readonly ended: Promise<KvdError | null>;
  readonly #context: HostContext;
  readonly #host: ReplicaHost;
  readonly #port: PeerPort;
  /** Null without the option `clients`. */
  readonly #clients: ClientPort | null;
  readonly #pacer = new ScavengePacer();
  readonly #lag = new LagTracker(() => this.replica);
  #replica: MachineReplica<Command, Result> | null = null;
  /** Null without `admin: true`, and until the replica has been opened. */
  #shipping: LogShipping | null = null;
  /** The first reason for which the replica stopped by itself. */
  #stopReason: KvdError | null = null;
  #claimedMachine: object | null = null;
  #isRemoved = false;
  #isClosing = false;
  #beginShutdown: () => void = () => undefined;

  constructor(context: HostContext) {
    this.#context = context;
    const { options, directory, asker, trace } = context;
    this.#host = new ReplicaHost(options, directory, {
      asker,
      trace,
      replica: () => this.replica.log,
      isCausedByFullDisk: (error) => asStoreError(error).kind === 'no-space',
      shutDown: (reason, kind) => this.#stopBecause(hostError(kind, reason)),
      yieldToCluster: (cluster) => {
        // A restored or recovered cluster was not bootstrapped by mistake, even if its former members are running.
        if (directory.opened.mayBootstrap) this.#host.markers.yieldToCluster(cluster);
      },
    });
    this.#clients = this.#createClientPort();
    this.#port = new PeerPort({
      mesh: this.#host.mesh,
      certificates: asker.certificates,
      protectedMode: context.protectedMode,
      trace,
      admin: options.admin ? this.#adminPorts() : null,
      clients: this.#clients,
      cluster: () => this.#cluster(),
    });
    // As a promise reaction, the shutdown never runs inside the main loop, from which failures are reported.
    this.ended = new Promise<void>((resolve) => {
      this.#beginShutdown = resolve;
    }).then(() => this.#shutDown());
  }

  get replica(): MachineReplica<Command, Result> {
    if (this.#replica === null) throw new Error('the replica has not been opened');
    return this.#replica;
  }

  get address(): string | null {
    const { address } = this.#context.directory;
    return address === NO_ADDRESS ? null : address;
  }

  get isLeader(): boolean {
    return !this.#isClosing && this.replica.isLeader;
  }

  /** If this rejects, everything is closed. `onPortWait` is called if the address cannot be bound yet. */
  async start(machine: Machine<Command, Result>, onPortWait: (reason: string) => void): Promise<void> {
    try {
      await untilAborted(this.#listen(onPortWait), this.#context.asker.signal);
      await this.#recover(machine);
      this.#throwIfInterrupted();
      this.#host.startTicking(this.replica.log, [
        this.#lag,
        ...(this.#clients === null ? [] : [this.#clients]),
        ...(this.#shipping === null ? [] : [this.#shipping]),
      ]);
      this.#host.mesh.start();
      await this.#leadIfSoleVoter();
      this.#throwIfInterrupted();
    } catch (error) {
      if (!this.#isClosing) this.#stopBecause(asKvdError(error));
      await this.ended;
      throw this.#stopReason ?? error;
    }
  }

  async metrics(): Promise<string> {
    if (this.#isClosing) throw new KvdError('KVD_CLOSED', 'the log is closed');
    return metricsPage(this.#host, this.replica as MachineReplica, this.#clients);
  }

  /** Begins the shutdown. */
  close(): void {
    this.#isClosing = true;
    this.#beginShutdown();
    this.#clients?.onChange();
    this.onChange();
  }

  async #listen(onWait: (reason: string) => void): Promise<void> {
    const { options, asker, trace } = this.#context;
    if (this.address === null && options.admin) throw badUsage('admin needs a port: set listen too');
    if (this.address === null && options.clients) throw badUsage('clients needs a port: set listen too');
    if (this.address === null) return;
    await this.#port.listen(options.listen ?? parseAddress(this.address), { signal: asker.signal, onWait });
    this.#throwIfInterrupted();
    // Events are discarded by default, and nobody can reach a replica with a bad certificate to ask for its status.
    const warningTrace = {
      event: trace.event.bind(trace),
      printWarning: (text: string): void => process.emitWarning(text, { code: 'KVD_UNAUTHENTICATED' }),
    };
    asker.certificates?.startWatching(options.id, this.address, warningTrace, (pems) =>
      this.#port.renewCertificates(pems),
    );
  }

  async #recover(machine: Machine<Command, Result>): Promise<void> {
    const { options, directory, asker, trace } = this.#context;
    const { opened } = directory;
    if (DURABILITY.warning !== null) trace.event('warn', 'sync-not-durable', { reason: DURABILITY.warning });
    if (this.address === null && !opened.mayBootstrap && opened.log.recovered.chosenThrough === 0) {
      const problem = `the log in ${options.dataDirectory} was damaged, and has no other replica`;
      throw new KvdError(
        'KVD_STORAGE',
        `${problem}; its files were moved to kvd-log/set-aside: restore a backup with restoreLog()`,
      );
    }
    // A witness never calls its machine.
    if (!opened.isWitness) this.#claim(machine);
    this.#replica = await MachineReplica.open(
      machine,
      { ...logOptionsOf(options, directory), hasLostLog: hasLostLog(opened) },
      this.#machinePorts(),
      asker.signal,
    );
    if (options.admin) this.#shipping = new LogShipping(this.#replica as MachineReplica, opened.name);
    this.#host.startGuard();
    this.#throwIfInterrupted();
    const cancel = (): void => this.close();
    asker.signal?.addEventListener('abort', cancel);
    await Promise.race([this.#replica.start(), this.ended]).finally(() =>
      asker.signal?.removeEventListener('abort', cancel),
    );
  }

  #claim(machine: object): void {
    if (machinesInUse.has(machine))
      throw badUsage(
        'machine belongs to a log that is still open, and would get the commands of both: give each log a machine of its own',
      );
    machinesInUse.add(machine);
    this.#claimedMachine = machine;
  }

  /**
   * A sole voter may have acknowledged commands that its log does not yet record as chosen. It learns them by leading,
   * which needs nobody else, so the application sees all of them as soon as the log is open.
   */
  async #leadIfSoleVoter(): Promise<void> {
    const {
      options,
      asker: { signal },
    } = this.#context;
    if (!this.#isSoleVoter()) return;
    // A new replica with a port first listens for a cluster of which it was a member before it lost its disk.
    if (this.address === null || this.replica.status().members.length > 0) this.replica.log.campaign();
    const deadlineMs = performance.now() + SOLE_ELECTION_MS + 10 * options.electionTimeoutMs;
    while (!this.replica.isLeader) {
      await sleep(LEADERSHIP_POLL_MS);
      this.#throwIfInterrupted();
      if (!this.#isSoleVoter()) return;
      if (performance.now() > deadlineMs)
        throw new KvdError(
          'KVD_UNAVAILABLE',
          `the only voter did not become the leader: ${this.replica.status().reason}`,
        );
    }
    await this.replica.read(() => undefined, { timeoutMs: REPLAY_MS_MAX, ...(signal && { signal }) });
  }

  #isSoleVoter(): boolean {
    const { initialMembers, opened } = this.#context.directory;
    const { members } = this.replica.log.status();
    if (members.length === 0) return opened.mayBootstrap && initialMembers?.length === 1;
    return members.every(
      ({ role, incarnation }) => role === 'learner' || incarnation === opened.identity.incarnation,
    );
  }

  #throwIfInterrupted(): void {
    this.#context.asker.signal?.throwIfAborted();
    if (this.#isClosing) throw new KvdError('KVD_CLOSED', 'the replica stopped while it was starting');
  }

  #machinePorts(): MachinePorts {
    const {
      directory: { opened },
      trace,
    } = this.#context;
    return {
      log: this.#host.observe(opened.log),
      files: opened.files,
      stateFlags: opened.stateFlags,
      scrubPosition: opened.scrubPosition,
      ...(opened.isWitness && { witnessState: new WitnessState(opened.log) }),
      transport: this.#host.mesh,
      buffers: new BufferPool(),
      onGarbage: (bytes) => this.#pacer.onGarbage(bytes),
      trace,
      // Session ids must be unique even if the application has seeded or mocked Math.random().
      random: () => randomInt(2 ** 32) / 2 ** 32,
      steadyMs: exactSteadyMs,
      monotonicMs: () => performance.now(),
      wallMs: () => Date.now(),
      endOfTurn: (task) => void setImmediate(task),
      onMachineFailure: (error) => this.#stopBecause(error),
      onWarning: (message) => process.emitWarning(message, { code: 'KVD_MACHINE_FAILED' }),
      lagOf: (id) => this.#lag.lagOf(id),
      retainFrom: () => this.#shipping?.retainFrom ?? Number.POSITIVE_INFINITY,
      onApplied: (entry) => this.#shipping?.onApplied(entry),
      listeners: this.#host.listeners({
        onChange: () => {
          const { leadership } = this.replica.log.handle;
          this.#host.metrics.onLeader(leadership.leader, leadership.hasWonElection);
          this.#clients?.onChange();
          this.onChange();
        },
        onUnrepairedDamage: (message) => {
          if (message !== null) process.emitWarning(message, { code: 'KVD_STORAGE' });
        },
        onHistoryLost: (message) => process.emitWarning(message, { code: 'KVD_STORAGE' }),
        onHostMessage: (...message) => {
          this.#lag.onHostMessage(...message);
          this.#shipping?.onHostMessage(...message);
        },
        onFailure: ({ kind }) => {
          if (kind === 'removed') this.#isRemoved ||= this.#stopReason === null;
        },
      }),
    };
  }

  #adminPorts(): AdminPorts {
    const { options, directory, asker, protectedMode } = this.#context;
    const { certificates } = asker;
    const release = buildVersion();
    return {
      certificates,
      protectedMode,
      ownHostNames: ownHostNames(directory.address, options),
      replica: () => (this.#host.mesh.isStarted ? (this.replica as MachineReplica) : null),
      shipping: () => this.#shipping,
      health: () => ({ failure: this.#stopReason?.message ?? '', stopping: this.#isClosing }),
      metrics: () => this.metrics(),
      hostStatus: () => ({ ...this.#host.status(), release, tls: certificates?.report() ?? null }),
    };
  }

  #createClientPort(): ClientPort | null {
    const { options, directory, protectedMode, trace } = this.#context;
    if (options.clients === undefined) return null;
    return new ClientPort({
      clients: options.clients,
      protectedMode,
      ownHostNames: ownHostNames(directory.address, options),
      trace,
      onGarbage: (bytes) => this.#pacer.onGarbage(bytes),
      replica: () =>
        this.#host.mesh.isStarted && !this.#isClosing ? (this.replica as MachineReplica) : null,
    });
  }

  #cluster(): DiscoveredCluster | null {
    if (!this.#host.mesh.isStarted) return null;
    const { clusterId, ready, members } = this.replica.log.status();
    return { clusterId, ready, members };
  }

  #stopBecause(reason: KvdError): void {
    if (this.#stopReason !== null) return;
    this.#stopReason = reason;
    this.#context.trace.event('error', 'giving-up', { reason: reason.message });
    this.close();
  }

  async #shutDown(): Promise<KvdError | null> {
    const { directory, trace } = this.#context;
    this.#host.beginShutdown();
    let impatience: ReturnType<typeof setTimeout> | undefined;
    const limitWait = (): void => {
      impatience = setTimeout(() => this.#replica?.state?.abandon(), MACHINE_WAIT_MS);
    };
    // Whatever fails here, the directory and the port must be released, and the application must be told.
    await this.#replica
      ?.stop(this.#stopReason ?? undefined, limitWait)
      .catch((error) => this.#stopBecause(asKvdError(error)));
    clearTimeout(impatience);
    this.#host.close();
    await this.#shipping?.close();
    await Promise.allSettled([this.#port.close(), directory.opened.close()]);
    if (this.#claimedMachine !== null) machinesInUse.delete(this.#claimedMachine);
    trace.close();
    return this.#isRemoved ? null : this.#stopReason;
  }
}
