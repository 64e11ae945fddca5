/** What the log and the state of a survivor, a replica that is left after quorum loss, contribute to log-analysis.ts. */
import type { Ballot, ConfigurationAt, Identity, SlotEntry, Slot } from '@kvd/paxos';
import type { SurvivorLog } from './log-analysis.js';

export interface InspectedLog {
  /** The replica id and incarnation (the unique id of its data directory). Null if no readable record has them. */
  readonly identity: Identity | null;
  /** Why the log may have lost records; null if it passed verification. */
  readonly logDamage: string | null;
  readonly promised: Ballot;
  /** According to the log, every slot through this one is chosen. */
  readonly chosenThrough: Slot;
  /** The log is truncated through this slot. Known only for a verified log. */
  readonly truncatedThrough: Slot;
  readonly configurations: readonly ConfigurationAt[];
  /** Entries above chosenThrough. */
  readonly accepted: readonly SlotEntry[];
}

/** What the survivor's state on disk proves. */
interface SurvivorState {
  readonly appliedThrough: Slot;
  readonly configurations: readonly ConfigurationAt[];
}

/** Converts a survivor to the input of `analyzeLogs()`. */
export function evidenceOf(survivor: InspectedLog & { readonly state: SurvivorState | null }): SurvivorLog {
  const { logDamage, promised, chosenThrough, truncatedThrough, state } = survivor;
  const intact = logDamage === null;
  const bySlot = new Map<Slot, ConfigurationAt>();
  for (const configurationAt of [...survivor.configurations, ...(state?.configurations ?? [])])
    bySlot.set(configurationAt.slot, configurationAt);
  return {
    identity: survivor.identity ?? { replicaId: 0, incarnation: '' },
    intact,
    promised,
    // `knownThrough` is the chosen prefix according to a verified log or state. `claimedThrough` is the one that the
    // log records, even if it is damaged. Truncated slots count as chosen, because entries are removed only after they
    // were applied, even if the state was lost later.
    knownThrough: Math.max(
      intact ? Math.max(chosenThrough, truncatedThrough) : 0,
      state?.appliedThrough ?? 0,
    ),
    claimedThrough: chosenThrough,
    configurations: [...bySlot.values()],
    accepted: survivor.accepted,
  };
}
