/** The parts of the simulated world that a machine uses. */
import type { ReplicaId } from '@kvd/paxos';
import type { ReplicaOptions } from '@kvd/replica';
import type { Rollbacks } from '../judges/rollbacks.js';
import type { States } from '../judges/states.js';
import type { Votes } from '../judges/votes.js';
import type { Network } from '../network/network.js';
import type { Station } from '../network/station.js';
import type { Parts } from '../parts.js';
import type { Plan } from '../plan/plan.js';
import type { VirtualClock } from '../run/clock.js';
import type { Journal } from '../run/journal.js';
import type { Random } from '../run/random.js';
import type { Founding } from './founding.js';

export interface Surroundings {
  readonly plan: Plan;
  readonly parts: Parts;
  readonly clock: VirtualClock;
  readonly random: Random;
  readonly journal: Journal;
  readonly network: Network;
  readonly votes: Votes;
  readonly states: States;
  readonly rollbacks: Rollbacks;
  readonly founding: Founding;
  /** The addresses that a joining replica may contact. */
  readonly contacts: NonNullable<ReplicaOptions['contacts']>;
  /** All machines, including this one. */
  readonly machines: readonly (Station & { readonly isUp: boolean })[];
  /** Runs a callback. An exception ends the run with a violation. */
  guard(run: () => void): void;
  /** Signals that asynchronous work has started, which must finish before the next event. */
  settle(): void;
  /** Called when a replica becomes leader. */
  onLeading(id: ReplicaId): void;
  /** Called when a machine's process has ended. */
  onDown(machine: Station): void;
  /** Called when a process refuses to start. Throws if the refusal was not expected. */
  onRefused(machine: Station, error: unknown): void;
}
