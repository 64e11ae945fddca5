/** Reproduces a lesson's fault on a local test cluster. */
import { ActivePartitions } from '../faults/partition-buttons.js';
import { type Sides, cut } from '../faults/partitions.js';
import { leadership, members } from '../state/cluster.js';
import { injectFault, local } from '../state/local.js';
import { hrefOf } from '../state/route.js';
import { Button } from '../ui/controls.js';
import { useAsyncTask } from '../ui/hooks.js';
import { Help, Problem } from '../ui/text.js';

/** Reproduces the lesson on the live cluster with one click. */
export function TryLive({ lesson }: { readonly lesson: string }) {
  const { isBusy, problem, run } = useAsyncTask();
  if (local.value === null) return null;
  const demo = liveDemos()[lesson];
  return (
    <section class="try-live" aria-label="On this cluster">
      <h2>The same on this cluster</h2>
      {demo === undefined ? (
        <Help>{LEFT_OUT[lesson] ?? 'Nobody leads at the moment.'}</Help>
      ) : (
        <p>
          <Button disabled={isBusy.value} onClick={() => run(demo.run)}>
            {demo.title}
          </Button>{' '}
          {demo.ending} <a href={hrefOf('protocol')}>Watch the replicas</a> meanwhile.
        </p>
      )}
      <Problem text={problem.value} />
      <ActivePartitions />
    </section>
  );
}

const LEFT_OUT: Readonly<Record<string, string>> = {
  'lost-promise': 'It cannot be tried here: no replica of this cluster has that bug.',
  'highest-ballot':
    'It takes two faults within a millisecond. Try it in the playground, where messages wait for you.',
  'lost-disk':
    'On the page Cluster, “Wipe” removes the disk of a replica. “Start again” brings it back without one.',
};

export interface LiveDemo {
  readonly title: string;
  /** How it ends. */
  readonly ending: string;
  readonly run: () => Promise<void>;
}

/** The faults that can be injected with one click, by lesson name. */
function liveDemos(): Readonly<Record<string, LiveDemo>> {
  const ids = members.value.map(({ id }) => id);
  const leader = leadership.value?.leader ?? 0;
  const others = ids.filter((id) => id !== leader);
  const [first = 0] = others;
  if (leader === 0 || first === 0) return {};
  const cutting = (title: string, sides: Sides): LiveDemo => ({
    title,
    ending: 'It mends after 30 s.',
    run: () => cut(sides),
  });
  return {
    minority: cutting(`Cut replica ${leader}, the leader, off from the others`, [[leader], others]),
    duel: cutting(
      'Cut everybody off: afterwards, all want to lead',
      ids.map((id) => [id]),
    ),
    'half-accepted': {
      title: `Kill replica ${leader}, the leader`,
      ending: '“Start again” on the page Cluster brings it back.',
      run: () => injectFault({ do: 'kill', replica: leader }),
    },
  };
}
