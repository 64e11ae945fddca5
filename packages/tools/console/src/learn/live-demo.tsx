/**
 * The panel below a Paxos lesson in the console. A lesson replays a simulated fault; this panel injects the same fault
 * into the real cluster. It appears only on a local test cluster, which allows fault injection.
 */
import { ActivePartitions } from '../faults/partition-buttons.js';
import { type PartitionGroups, injectPartition } from '../faults/partitions.js';
import { leadership, members } from '../state/cluster.js';
import { injectFault, localCluster } from '../state/local.js';
import { hrefOf } from '../state/route.js';
import { Button } from '../ui/controls.js';
import { useAsyncTask } from '../ui/hooks.js';
import { HelpText, ErrorMessage } from '../ui/text.js';

/** Reproduces the lesson on the live cluster with one click. */
export function LiveDemoPanel({ lesson }: { readonly lesson: string }) {
  const { isBusy, errorMessage, run } = useAsyncTask();
  if (localCluster.value === null) return null;
  const demo = liveDemos()[lesson];
  return (
    <section class="live-demo" aria-label="On this cluster">
      <h2>Try it on this cluster</h2>
      {demo === undefined ? (
        <HelpText>{UNAVAILABLE_REASONS[lesson] ?? 'There is currently no leader.'}</HelpText>
      ) : (
        <p>
          <Button disabled={isBusy.value} onClick={() => run(demo.run)}>
            {demo.title}
          </Button>{' '}
          {demo.recoveryHint} <a href={hrefOf('protocol')}>Watch the replicas</a> meanwhile.
        </p>
      )}
      <ErrorMessage text={errorMessage.value} />
      <ActivePartitions />
    </section>
  );
}

/** By lesson name, why the lesson has no button. */
const UNAVAILABLE_REASONS: Readonly<Record<string, string>> = {
  'lost-promise':
    'This cannot be reproduced here, because the replicas of this cluster do not have that bug.',
  'highest-ballot':
    'This requires two faults within a millisecond. Try it in the playground, where you control the delivery of each message.',
  'lost-disk':
    'In the Cluster view, “Wipe” deletes the data of a replica, and “Restart” starts it with an empty disk.',
};

export interface LiveDemo {
  readonly title: string;
  /** Tells the user how the cluster recovers from the fault. */
  readonly recoveryHint: string;
  readonly run: () => Promise<void>;
}

/** The faults that can be injected with one click, by lesson name. */
function liveDemos(): Readonly<Record<string, LiveDemo>> {
  const ids = members.value.map(({ id }) => id);
  const leader = leadership.value?.leader ?? 0;
  const others = ids.filter((id) => id !== leader);
  const [first = 0] = others;
  // Every demo needs a leader and at least one other replica. Id 0 means none.
  if (leader === 0 || first === 0) return {};
  const partitionDemo = (title: string, sides: PartitionGroups): LiveDemo => ({
    title,
    recoveryHint: 'The partition heals after 30 s.',
    run: () => injectPartition(sides),
  });
  return {
    minority: partitionDemo(`Partition replica ${leader}, the leader, from the others`, [[leader], others]),
    duel: partitionDemo(
      'Isolate every replica, so that all of them campaign afterward',
      ids.map((id) => [id]),
    ),
    'half-accepted': {
      title: `Kill replica ${leader}, the leader`,
      recoveryHint: 'Use “Restart” in the Cluster view to start it again.',
      run: () => injectFault({ do: 'kill', replica: leader }),
    },
  };
}
