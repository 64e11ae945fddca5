/**
 * Wraps the methods of a simulated replica's Paxos log and state machine, so that the simulator's invariant checkers
 * see every write, load and applied slot. `world.protocol` checks the Paxos rules, and `world.states` checks the state
 * machines. `world.guard()` turns an exception into a failed run. `eventLog.mark()` adds an event to the run's digest,
 * and `eventLog.trace()` adds a line to the readable trace.
 */
import type { Identity, Persist, Slot } from '@kvd/paxos';
import { type LogStore, type StateMachine, WitnessState } from '@kvd/log-core';
import { StoreError } from '@kvd/storage';
import type { KvStateMachine } from '@kvd/store-service';
import { safety } from '../checkers/violation.js';
import { EVENT_KIND } from '../run/event-log.js';
import type { VirtualDisk } from './disk.js';
import type { LogContext, MachineContext } from './machine-context.js';

/** The parts of the simulated world that receive the observations. */
type CheckerContext = Pick<MachineContext, 'states' | 'erasures' | 'guard'>;

/** What the invariant checkers need from the process. */
export interface StorageProcess {
  readonly id: number;
  /** The slot through which its state is on disk. */
  durableThrough(): number;
  readonly disk: VirtualDisk;
  /** Called when the process starts (true) or finishes (false) reloading its log, which is asynchronous. */
  reloading(isInProgress: boolean): void;
}

export function observeLog(log: LogStore, identity: Identity, host: StorageProcess, world: LogContext): void {
  const { eventLog, protocol } = world;
  const { id } = host;
  const write = log.write.bind(log);
  const read = log.read.bind(log);
  const reload = log.reload.bind(log);
  log.read = (from, through, bytesMax, done) =>
    read(from, through, bytesMax, (error, entries) => {
      world.guard(() => {
        // `isTampered` is true only if a fault has touched the disk. Otherwise a report of damage is a bug.
        if (error instanceof StoreError && error.kind === 'damaged' && !host.disk.isTampered)
          throw safety('false-alarm', `replica ${id} reported damage on an intact disk: ${error.message}`);
      });
      done(error, entries);
    });
  const { maintenance } = log;
  const markHistory = maintenance?.markHistory.bind(maintenance);
  if (maintenance !== undefined)
    maintenance.markHistory = (slot) => {
      world.guard(() => protocol.onHistory(identity, slot));
      markHistory?.(slot);
    };
  log.write = (batch, done) => {
    eventLog.trace(id, () => `writes ${describePersist(batch)}`);
    write(batch, (error, writeNumber) => {
      // -1 stands for a failed write.
      eventLog.mark(EVENT_KIND.disk, id, error === null ? writeNumber : -1);
      eventLog.trace(id, () =>
        error === null ? `write ${writeNumber} is on disk` : `a write failed: ${error.message}`,
      );
      // Notify the checkers before `done`, so that they know of the write when the replica acts on it.
      if (error === null)
        world.guard(() => {
          if (host.disk.memory.log?.isRejectingWrites === true)
            throw safety('full-disk', `replica ${id} votes although its disk rejects log writes`);
          protocol.onWritten(identity, batch, host.durableThrough());
        });
      done(error, writeNumber);
    });
  };
  log.reload = (done) => {
    host.reloading(true);
    reload((error, recovered) => {
      host.reloading(false);
      if (error === null) world.guard(() => protocol.onOpened(recovered));
      done(error, recovered);
    });
  };
}

/** Formats a write for the trace. */
function describePersist({
  promised,
  entries,
  chosenThrough,
  configurations,
  truncatedThrough,
  gaps = [],
}: Persist): string {
  const parts: string[] = [];
  if (promised) parts.push(`promise ${promised.counter}.${promised.replicaId}`);
  for (const { slot, ballot, value, chosen } of entries)
    parts.push(
      `slot ${slot} ${chosen ? 'chosen' : `at ${ballot.counter}.${ballot.replicaId}`} ${value.type}`,
    );
  if (chosenThrough !== undefined) parts.push(`chosen through ${chosenThrough}`);
  if (configurations) parts.push(`${configurations.length} configurations`);
  if (truncatedThrough !== undefined) parts.push(`truncate through ${truncatedThrough}`);
  for (const { firstSlot, lastSlot } of gaps) parts.push(`gap from ${firstSlot} to ${lastSlot}`);
  return parts.join(', ');
}

export function observeState(state: StateMachine, identity: Identity, world: LogContext): void {
  const { eventLog, protocol } = world;
  const apply = state.apply.bind(state);
  state.apply = (slot, value) => {
    world.guard(() => protocol.onApplied(identity, slot, value));
    const results = apply(slot, value);
    eventLog.mark(EVENT_KIND.apply, identity.replicaId, slot);
    return results;
  };
  onEveryLoad(state, () => {
    const { durableThrough, appliedThrough } = state;
    const configurations = state instanceof WitnessState ? null : state.configurations;
    world.guard(() => protocol.onLoaded(identity, { durableThrough, appliedThrough, configurations }));
  });
  const onInstalled = (slot: Slot): void => world.guard(() => protocol.onInstalled(identity, slot));
  afterInstall(state, onInstalled, onInstalled);
}

export function observeKvState(state: KvStateMachine, identity: Identity, world: CheckerContext): void {
  const apply = state.apply.bind(state);
  state.apply = (slot, value) => {
    const results = apply(slot, value);
    world.guard(() => world.states.onApplied(identity, slot, value, results, state));
    return results;
  };
  onEveryLoad(state, () => world.guard(() => world.states.onLoaded(identity, state)));
  observeSnapshots(state, identity, world);
}

/** Calls `callback` now, and whenever a reload or a snapshot has replaced the state. */
function onEveryLoad(state: StateMachine, callback: () => void): void {
  const reload = state.reload.bind(state);
  state.reload = (done) =>
    reload((error) => {
      if (error === null) callback();
      done(error, undefined);
    });
  afterInstall(state, callback);
  callback();
}

/**
 * Shows every chunk of the snapshots that the replica sends to the erasure checker. A reload or an install can undo
 * erasures, so a snapshot that is still being opened then begins again at the revision of the new state.
 */
function observeSnapshots(state: KvStateMachine, { replicaId }: Identity, world: CheckerContext): void {
  const openSnapshot = state.openSnapshot.bind(state);
  const reload = state.reload.bind(state);
  const requests = new Set<{ revision: number }>();
  const onReplaced = (): void => {
    for (const request of requests) request.revision = Math.min(request.revision, state.revision);
  };
  afterInstall(state, onReplaced);
  state.reload = (done) =>
    reload((error) => {
      onReplaced();
      done(error, undefined);
    });
  state.openSnapshot = (onOpened) => {
    const request = { revision: state.revision };
    requests.add(request);
    openSnapshot((openError, reader) => {
      requests.delete(request);
      if (openError !== null) return onOpened(openError, reader);
      const revision = Math.min(request.revision, state.revision);
      const next = reader.next.bind(reader);
      reader.next = (bytesMax, done) =>
        next(bytesMax, (error, chunk) => {
          if (error === null && chunk !== null)
            world.guard(() => world.erasures.checkSnapshotChunk(replicaId, revision, chunk));
          done(error, chunk);
        });
      onOpened(null, reader);
    });
  };
}

/** Shows every chunk of a snapshot that the replica writes to its disk to the erasure checker. */
export function observeReceivedSnapshots(
  state: StateMachine,
  { replicaId, incarnation }: Identity,
  disk: VirtualDisk,
  world: CheckerContext,
): void {
  const createInstaller = state.createInstaller.bind(state);
  state.createInstaller = (...conditions) => {
    const installer = createInstaller(...conditions);
    const write = installer.write.bind(installer);
    installer.write = (chunk, done) =>
      write(chunk, (error) => {
        const purgedThrough = disk.purgedThrough.get(incarnation) ?? 0;
        if (error === null)
          world.guard(() => world.erasures.checkReceivedChunk(replicaId, purgedThrough, chunk));
        done(error, undefined);
      });
    return installer;
  };
}

/** Calls `callback` after a snapshot has replaced the state, and `whenStored` if it is on disk before it is loaded. */
export function afterInstall(
  state: StateMachine,
  callback: (slot: Slot) => void,
  whenStored?: (slot: Slot) => void,
): void {
  const createInstaller = state.createInstaller.bind(state);
  state.createInstaller = (...conditions) => {
    const installer = createInstaller(...conditions);
    const finish = installer.finish.bind(installer);
    installer.finish = (slot, done, onStored, divergence) =>
      finish(
        slot,
        (error) => {
          if (error === null) callback(slot);
          done(error, undefined);
        },
        () => {
          whenStored?.(slot);
          onStored?.();
        },
        divergence,
      );
    return installer;
  };
}
