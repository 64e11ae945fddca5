/** Buttons that inject faults into a replica. They are available only on local test clusters. */
import { signal, useSignal } from '@preact/signals';
import { isRefusal, errorMessageOf } from '../api/call.js';
import { Button } from '../ui/controls.js';
import { Problem, Term } from '../ui/text.js';
import { useAsyncTask } from '../ui/hooks.js';
import { replicas, voters } from '../state/cluster.js';
import { type Fault, injectFault, processOf } from '../state/local.js';

type FaultButton = readonly [fault: Fault, title: string, help: string];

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
const slowed = signal<ReadonlySet<number>>(new Set());

type InjectFault = (request: object, onEnd?: () => void) => void;

export function FaultButtons({ id }: { readonly id: number }) {
  // If the page's own endpoint was killed, there is no response.
  const { isBusy, problem, run } = useAsyncTask((error) =>
    isRefusal(error, 0) ? '' : errorMessageOf(error),
  );
  const isWiping = useSignal(false);
  const state = processOf(id);
  if (state === undefined) return null;
  const act: InjectFault = (request, onEnd) => {
    isWiping.value = false;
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
          aria-expanded={fault === 'wipe' ? isWiping.value : undefined}
          onClick={() => {
            if (fault === 'wipe') isWiping.value = !isWiping.value;
            else act({ do: fault });
          }}
        >
          {title}
        </Button>
      ))}
      {isWiping.value && state === 'running' && (
        <p class="confirmation">
          {wipeWarning(id)}{' '}
          <Button
            class="danger"
            aria-label={`Delete its data: replica ${id}`}
            onClick={() => act({ do: 'wipe' })}
          >
            Delete its data
          </Button>
        </p>
      )}
      {state === 'running' && <ComponentFaults id={id} act={act} />}
      <Problem text={problem.value} />
    </footer>
  );
}

/** A value stored on only a minority of disks looks the same whether or not it was chosen, so it may be lost. */
function wipeWarning(id: number): string {
  const whole = voters.value.filter((voter) => {
    const other = replicas.value.get(voter.id);
    return voter.id !== id && other?.silent === false && other.last.status?.role !== 'learner';
  });
  return whole.length > voters.value.length / 2
    ? 'It will recover its data from the other replicas when it restarts.'
    : 'Too few replicas would have their data, and the cluster could not recover, even after a restart. Restore the other replicas first.';
}

/** Injects faults into one Paxos role of a replica, or into its disk. */
function ComponentFaults({ id, act }: { readonly id: number; readonly act: InjectFault }) {
  const down = replicas.value.get(id)?.last.status?.down ?? [];
  const isSlow = slowed.value.has(id);
  const toggleSlowDisk = (): void =>
    act({ do: 'slow-disk', ms: isSlow ? 0 : SLOW_MS }, () => {
      const others = [...slowed.value].filter((other) => other !== id);
      slowed.value = new Set(isSlow ? others : [...others, id]);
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
                onClick={() => act({ do: isDown ? 'restore-role' : 'kill-role', role })}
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
