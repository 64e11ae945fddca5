/** Instruments a process's stores, so that the invariant checkers observe every write, load and applied slot. */
import type { Identity, Persist, Slot } from '@kvd/paxos';
import type { LogStore, StateMachine } from '@kvd/replica';
import { StoreError } from '@kvd/storage';
import { safety } from '../checkers/violation.js';
import { MARK } from '../run/event-log.js';
import type { VirtualDisk } from './disk.js';
import type { MachineContext } from './machine-context.js';

/** The parts of the simulated world that receive the observations. */
type CheckerContext = Pick<MachineContext, 'journal' | 'votes' | 'states' | 'guard'>;

/** What the invariant checkers need from the process. */
export interface StorageOwner {
  readonly id: number;
  /** The slot through which its state is on disk. */
  durableThrough(): number;
  readonly disk: VirtualDisk;
  /** Called when the process starts (true) or finishes (false) reloading its log, which is asynchronous. */
  reloading(isUnderWay: boolean): void;
}

export function observeLog(
  log: LogStore,
  identity: Identity,
  owner: StorageOwner,
  world: CheckerContext,
): void {
  const { journal, votes } = world;
  const { id } = owner;
  const write = log.write.bind(log);
  const read = log.read.bind(log);
  const reload = log.reload.bind(log);
  log.read = (from, through, bytesMax, done) =>
    read(from, through, bytesMax, (error, entries) => {
      world.guard(() => {
        if (error instanceof StoreError && error.kind === 'damaged' && !owner.disk.isTampered)
          throw safety('false-alarm', `replica ${id} reported damage on an intact disk: ${error.message}`);
      });
      done(error, entries);
    });
  log.write = (batch, done) => {
    journal.say(id, () => `writes ${describePersist(batch)}`);
    write(batch, (error, marker) => {
      journal.mark(MARK.disk, id, error === null ? marker : -1);
      journal.say(id, () =>
        error === null ? `write ${marker} is on disk` : `a write failed: ${error.message}`,
      );
      // Notify the checkers before the writer itself.
      if (error === null)
        world.guard(() => {
          if (owner.disk.memory.log?.isRefusing === true)
            throw safety('full-disk', `replica ${id} votes although its disk rejects log writes`);
          votes.onWritten(identity, batch, owner.durableThrough());
        });
      done(error, marker);
    });
  };
  log.reload = (done) => {
    owner.reloading(true);
    reload((error, recovered) => {
      owner.reloading(false);
      if (error === null) world.guard(() => votes.onOpened(recovered));
      done(error, recovered);
    });
  };
}

/** Formats a write for the trace. */
function describePersist({ promised, entries, chosenThrough, configurations, cutThrough }: Persist): string {
  const parts: string[] = [];
  if (promised) parts.push(`promise ${promised.counter}.${promised.replicaId}`);
  for (const { slot, ballot, value, chosen } of entries)
    parts.push(
      `slot ${slot} ${chosen ? 'chosen' : `at ${ballot.counter}.${ballot.replicaId}`} ${value.type}`,
    );
  if (chosenThrough !== undefined) parts.push(`chosen through ${chosenThrough}`);
  if (configurations) parts.push(`${configurations.length} configurations`);
  if (cutThrough !== undefined) parts.push(`truncate through ${cutThrough}`);
  return parts.join(', ');
}

/** `hasState` is false for a witness, which applies slots but keeps no state. */
export function observeState(
  state: StateMachine,
  identity: Identity,
  hasState: boolean,
  world: CheckerContext,
): void {
  const { journal, states, votes } = world;
  const onLoaded = (): void => {
    const { durableThrough, appliedThrough } = state;
    const configurations = hasState ? state.configurations : null;
    world.guard(() => votes.onLoaded(identity, { durableThrough, appliedThrough, configurations }));
    if (hasState) world.guard(() => states.onLoaded(identity, state));
  };
  const apply = state.apply.bind(state);
  const reload = state.reload.bind(state);
  state.apply = (slot, value) => {
    world.guard(() => votes.onApplied(identity, slot, value));
    const results = apply(slot, value);
    journal.mark(MARK.apply, identity.replicaId, slot);
    if (hasState) world.guard(() => states.onApplied(identity, slot, value, results, state));
    return results;
  };
  state.reload = (done) =>
    reload((error) => {
      if (error === null) onLoaded();
      done(error, undefined);
    });
  afterInstall(state, (slot) => {
    onLoaded();
    world.guard(() => votes.onInstalled(identity, slot));
  });
  onLoaded();
}

/** Calls `then` after a snapshot has replaced the state. */
export function afterInstall(state: StateMachine, then: (slot: Slot) => void): void {
  const createInstaller = state.createInstaller.bind(state);
  state.createInstaller = () => {
    const installer = createInstaller();
    const finish = installer.finish.bind(installer);
    installer.finish = (slot, done) =>
      finish(slot, (error) => {
        if (error === null) then(slot);
        done(error, undefined);
      });
    return installer;
  };
}
