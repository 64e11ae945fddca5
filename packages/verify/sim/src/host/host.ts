/** A simulated machine whose process is kvd: the production Replica, with the key-value state. */
import type { Identity } from '@kvd/paxos';
import { CLUSTER_VERSION, type TokenId } from '@kvd/store-protocol';
import { type HostClock, Replica, type ReplySink } from '@kvd/store-service';
import { StoreError } from '@kvd/storage';
import { KvState } from '@kvd/state';
import { type OpenedDirectory, openMemoryDirectory } from '@kvd/data-directory';
import { disableComparisons } from '../bugs/no-comparisons.js';
import { wallClockMsAt } from '../run/clock.js';
import { Random } from '../run/random.js';
import { stateOptions } from './state-options.js';
import { requiredVersionOfFrame } from './frame-version.js';
import { observeKvState, observeReceivedSnapshots, observeState } from './observed-storage.js';
import { SimPurger } from './purger.js';
import type { MachineContext } from './machine-context.js';
import { type DirectoryAccess, LogHost } from './log-host.js';

export class Host extends LogHost<MachineContext> {
  replica: Replica | null = null;
  /** The same object as `state`, or null on a witness, which votes but stores no keys. */
  kvState: KvState | null = null;

  /**
   * Makes the state diverge from the other replicas', in memory and, after the next flush, on disk. The difference
   * shows only in the state hash. Only one replica diverges at a time: two that agree would be a majority of three.
   */
  override diverge(): void {
    const { kvState, identity, world } = this;
    if (kvState === null || identity === null || world.states.unrepaired.length > 0) return;
    world.states.onDiverged(identity);
    this.disk.isTampered = true;
    kvState.model.runningHash.mix(1);
  }

  override onFrame(from: Identity, bytes: Uint8Array): void {
    const isTooNewForThisRelease =
      this.supportedVersion < CLUSTER_VERSION && requiredVersionOfFrame(bytes) > this.supportedVersion;
    if (isTooNewForThisRelease) return;
    super.onFrame(from, bytes);
  }

  /**
   * Creates the channel for responses to a client that presents `token`. It drops responses once the process has died.
   */
  sink(reply: ReplySink['reply'], token: TokenId): ReplySink {
    const { processNumber } = this;
    return {
      token,
      reply: (requestId, response) => {
        if (this.isAlive(processNumber)) reply(requestId, response);
      },
    };
  }

  protected launch({ options, schedule, stateSchedule, ports }: DirectoryAccess): void {
    const state = stateOptions(this.random, this);
    this.afterStartupStep(
      openMemoryDirectory(this.disk.memory, { ...options, state }, schedule, stateSchedule, ports),
      (opened) => this.boot(opened),
    );
  }

  /** Creates and starts the replica on the opened data directory, with the invariant checkers and overrides attached. */
  private boot(opened: OpenedDirectory): void {
    const { world } = this;
    const { state, identity } = opened;
    this.adopt(opened);
    const context = this.overrideContext();
    const kvState = state instanceof KvState ? state : null;
    if (kvState !== null) world.overrides.state?.(kvState, context);
    this.kvState = kvState;
    this.state = state;
    observeState(state, identity, world);
    if (kvState !== null) observeKvState(kvState, identity, world);
    observeReceivedSnapshots(state, identity, this.disk, world);
    const { options, ports } = this.prepareLog(opened);
    const replica = new Replica(options, {
      ...ports,
      state,
      ...(world.plan.hasSteadyClocks === true && { steadyMs: this.createSteadyClock() }),
      purger: this.createPurger(opened),
    });
    this.replica = replica;
    if (world.overrides.skipsBackgroundWork === true || world.plan.skipsComparisons === true)
      disableComparisons(replica.log);
    world.overrides.replica?.(replica, context);
    replica.start();
    const agreedClock = this.createAgreedClock();
    this.onUp(opened, {
      log: replica.log,
      handler: replica,
      tick: (wallMs) => replica.tick(wallMs, agreedClock?.peekMs() ?? wallMs, agreedClock),
      stop: (done) => replica.stop(done),
    });
    if (!opened.isNew) this.scrub(opened);
  }

  /** Verifies the stored state in the background, and exits the process if it is damaged. */
  private scrub(opened: OpenedDirectory): void {
    const { processNumber } = this;
    this.kvState?.scrub((error) => {
      if (!this.isAlive(processNumber) || !(error instanceof StoreError) || error.kind !== 'damaged') return;
      opened.markStateCorrupt(error.message);
      this.exit(processNumber, `the state is damaged: ${error.message}`);
    });
  }

  /** Stands for the daemon's agreed clock. It shows the true time, but is not confirmed right after a start. */
  private createAgreedClock(): HostClock | undefined {
    const { clock, plan } = this.world;
    if (plan.hasAgreedClock !== true) return undefined;
    const confirmedAtMs = clock.nowMs + plan.electionTimeoutMs;
    return {
      get trust() {
        return clock.nowMs < confirmedAtMs ? 'unchecked' : 'confirmed';
      },
      peekMs: () => wallClockMsAt(clock.nowMs),
    };
  }

  private createPurger({ identity, log }: OpenedDirectory): SimPurger {
    const { world, disk, processNumber } = this;
    const random = new Random(world.plan.seed, `purger ${this.number} ${processNumber}`);
    return new SimPurger(
      {
        identity,
        log,
        disk,
        random,
        after: (delayMs, run) => this.after(delayMs, run),
      },
      world,
    );
  }

  protected override onProcessEnded(): void {
    this.replica = null;
    this.kvState = null;
    super.onProcessEnded();
  }
}
