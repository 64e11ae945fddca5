/**
 * The console's buttons that inject faults into one replica: kill, pause or isolate it, wipe or slow down its disk, or
 * disable one of its Paxos roles. They appear only on a local test cluster, which runs on one machine and accepts fault
 * requests such as `{ do: 'kill', replica: 2 }`.
 */
import { signal, useSignal } from '@preact/signals';
import { isApiError, errorMessageOf } from '../api/call.js';
import { Button } from '../ui/controls.js';
import { ErrorMessage, Term } from '../ui/text.js';
import { useAsyncTask } from '../ui/hooks.js';
import { replicas, voters } from '../state/cluster.js';
import { type Fault, injectFault, processStateOf } from '../state/local.js';

type FaultButton = readonly [fault: Fault, title: string, help: string];

/** The buttons for each state of a replica's process. `cut-off` means partitioned from all other replicas. */
const FAULTS: Readonly<Record<string, readonly FaultButton[]>> = {
  running: [
    ['kill', 'Kill', 'Kill the process immediately (SIGKILL)'],
    ['pause', 'Pause', 'Suspend the process, as on a machine that hangs'],
    ['cut-off', 'Isolate', 'Partition this replica from the others'],
    ['wipe', 'Wipe', 'Kill the process and delete its data'],
  ],
  stopped: [['restart', 'Restart', 'Start the process']],
  paused: [
    ['resume', 'Resume', 'Resume the process'],
    ['kill', 'Kill', 'Kill the process'],
  ],
  'cut-off': [['reconnect', 'Reconnect', 'Heal the partition']],
};

/** The Paxos roles that can be killed separately, each with its tooltip. */
const ROLES: readonly (readonly [string, string])[] = [
  ['proposer', 'The Paxos role that leads. Without it, the replica cannot propose values.'],
  ['acceptor', 'The Paxos role that votes. Without it, the replica accepts no values.'],
  [
    'learner',
    'The Paxos role that learns which values are chosen. Without it, the data of the replica becomes stale.',
  ],
];
const SLOW_MS = 500;
/** The replicas whose disks this page has slowed down. */
const slowDiskIds = signal<ReadonlySet<number>>(new Set());

/** Sends a fault request for this replica. `onEnd` runs when the request ends, whether or not it succeeded. */
type InjectFault = (request: object, onEnd?: () => void) => void;

export function FaultButtons({ id }: { readonly id: number }) {
  // Status 0 means no response. That is expected if the fault killed the replica that this page talks to.
  const { isBusy, errorMessage, run } = useAsyncTask((error) =>
    isApiError(error, 0) ? '' : errorMessageOf(error),
  );
  const isConfirmingWipe = useSignal(false);
  const state = processStateOf(id);
  // The state of the process is known only on a local test cluster.
  if (state === undefined) return null;
  const inject: InjectFault = (request, onEnd) => {
    isConfirmingWipe.value = false;
    run(() => injectFault({ ...request, replica: id }).finally(onEnd));
  };
  return (
    <footer class="fault-buttons">
      {(FAULTS[state] ?? []).map(([fault, title, help]) => (
        <Button
          key={fault}
          title={help}
          aria-label={`${title} replica ${id}`}
          disabled={isBusy.value}
          aria-expanded={fault === 'wipe' ? isConfirmingWipe.value : undefined}
          onClick={() => {
            if (fault === 'wipe') isConfirmingWipe.value = !isConfirmingWipe.value;
            else inject({ do: fault });
          }}
        >
          {title}
        </Button>
      ))}
      {isConfirmingWipe.value && state === 'running' && (
        <p class="confirmation">
          {wipeWarning(id)}{' '}
          <Button
            class="danger"
            aria-label={`Delete its data: replica ${id}`}
            onClick={() => inject({ do: 'wipe' })}
          >
            Delete its data
          </Button>
        </p>
      )}
      {state === 'running' && <ComponentFaults id={id} inject={inject} />}
      <ErrorMessage text={errorMessage.value} />
    </footer>
  );
}

/**
 * The warning shown before the disk of replica `id` is wiped. Recovery needs a majority of the voters with their data
 * intact, because a minority cannot tell whether a value that it holds was chosen.
 */
function wipeWarning(id: number): string {
  // The other voters that are still reporting (not `silent`) and currently vote.
  const intactVoters = voters.value.filter((voter) => {
    const other = replicas.value.get(voter.id);
    return voter.id !== id && other?.silent === false && other.lastEvent.status?.role !== 'learner';
  });
  return intactVoters.length > voters.value.length / 2
    ? 'It will recover its data from the other replicas when it restarts.'
    : 'Too few replicas would have their data, and the cluster could not recover, even after a restart. Restore the other replicas first.';
}

/** Injects faults into one Paxos role of a replica, or into its disk. */
function ComponentFaults({ id, inject }: { readonly id: number; readonly inject: InjectFault }) {
  // The Paxos roles that have been killed on this replica.
  const down = replicas.value.get(id)?.lastEvent.status?.down ?? [];
  const isSlow = slowDiskIds.value.has(id);
  const toggleSlowDisk = (): void =>
    inject({ do: 'slow-disk', ms: isSlow ? 0 : SLOW_MS }, () => {
      const others = [...slowDiskIds.value].filter((other) => other !== id);
      slowDiskIds.value = new Set(isSlow ? others : [...others, id]);
    });
  return (
    <details>
      <summary>Component faults</summary>
      <ul>
        <li>
          <Term help="Adds 500 ms to each disk write.">slow disk</Term>
          <Button
            aria-label={`${isSlow ? 'Restore' : 'Slow down'}: the disk of replica ${id}`}
            onClick={toggleSlowDisk}
          >
            {isSlow ? 'Restore' : 'Slow down'}
          </Button>
        </li>
        {ROLES.map(([role, help]) => {
          const isDown = down.includes(role);
          return (
            <li key={role}>
              <Term help={help}>{role}</Term>
              <Button
                aria-label={`${isDown ? 'Restore' : 'Kill'} the ${role} of replica ${id}`}
                onClick={() => inject({ do: isDown ? 'restore-role' : 'kill-role', role })}
              >
                {isDown ? 'Restore' : 'Kill'}
              </Button>
            </li>
          );
        })}
      </ul>
    </details>
  );
}
