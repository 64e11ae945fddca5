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
    ['kill', 'Kill', 'End its process at once, as when the power fails'],
    ['pause', 'Pause', 'Let its process stand still, as on a machine that hangs'],
    ['cut-off', 'Cut off', 'Cut its connections to the other replicas'],
    ['wipe', 'Wipe', 'End its process and remove its disk'],
  ],
  stopped: [['restart', 'Start again', 'Start its process']],
  paused: [
    ['resume', 'Go on', 'Let its process go on'],
    ['kill', 'Kill', 'End its process'],
  ],
  'cut-off': [['reconnect', 'Reconnect', 'Let it reach the others again']],
};

const ROLES: readonly (readonly [string, string])[] = [
  ['proposer', 'The part that leads: without it, the replica cannot propose changes.'],
  ['acceptor', 'The part that votes: without it, the replica writes no changes to its disk.'],
  ['learner', 'The part that finds out what is chosen: without it, the replica shows old data.'],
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
    <footer class="break">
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
        <p class="sure">
          {wipeWarning(id)}{' '}
          <Button
            class="danger"
            aria-label={`Remove its disk: replica ${id}`}
            onClick={() => act({ do: 'wipe' })}
          >
            Remove its disk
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
    ? 'It will get its data back from the others when it starts again.'
    : 'Then too few have their data, and this cluster cannot go on, not even after a new start. Bring the others back first.';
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
      <summary>Parts of it</summary>
      <ul>
        <li>
          <Term help="Each write takes half a second longer.">slow disk</Term>
          <Button
            aria-label={`${isSlow ? 'End that' : 'Slow it down'}: the disk of replica ${id}`}
            onClick={toggleSlowDisk}
          >
            {isSlow ? 'End that' : 'Slow it down'}
          </Button>
        </li>
        {ROLES.map(([role, help]) => {
          const isDown = down.includes(role);
          return (
            <li key={role}>
              <Term help={help}>{role}</Term>
              <Button
                aria-label={`${isDown ? 'Bring back' : 'Kill'} the ${role} of replica ${id}`}
                onClick={() => act({ do: isDown ? 'restore-role' : 'kill-role', role })}
              >
                {isDown ? 'Bring back' : 'Kill'}
              </Button>
            </li>
          );
        })}
      </ul>
    </details>
  );
}
