/**
 * The console's buttons that partition the network of a local test cluster (one that runs on a single machine and
 * allows fault injection), and the notice that lists the active partitions.
 */
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { members } from '../state/cluster.js';
import { injectFault, localCluster, refreshLocalCluster } from '../state/local.js';
import { layout } from '../state/sites.js';
import { Button } from '../ui/controls.js';
import { useAsyncTask } from '../ui/hooks.js';
import { HelpText, ErrorMessage } from '../ui/text.js';
import { type PartitionGroups, injectPartition } from './partitions.js';

const POLL_MS = 1_000;

/** Buttons that cut any network link, or isolate a site or any other group of replicas. */
export function PartitionButtons({ ids }: { readonly ids: readonly number[] }) {
  const { isBusy, errorMessage, run } = useAsyncTask();
  // The ids of the replicas whose checkboxes are checked.
  const group = useSignal<readonly number[]>([]);
  const selected = group.value.filter((id) => ids.includes(id));
  const isolating = (isolated: readonly number[]): PartitionGroups => [
    isolated,
    ids.filter((id) => !isolated.includes(id)),
  ];
  const toggle = (id: number): void => {
    group.value = selected.includes(id) ? selected.filter((other) => other !== id) : [...selected, id];
  };
  const sites = layout.value?.sites ?? [];
  // A button that cuts every link between the groups of replicas in `sides`.
  const button = (title: string, sides: PartitionGroups) => (
    <Button
      key={title}
      disabled={isBusy.value || sides.some((side) => side.length === 0)}
      onClick={() => run(() => injectPartition(sides))}
    >
      {title}
    </Button>
  );
  if (ids.length < 2) return null;
  return (
    <>
      <div role="group" aria-label="Cut a link for 30 s">
        <b>Cut a link</b>
        {ids.flatMap((a) => ids.filter((b) => a < b).map((b) => button(`${a} – ${b}`, [[a], [b]])))}
      </div>
      {sites.length > 0 && (
        <div role="group" aria-label="Isolate a site for 30 s">
          <b>Isolate a site</b>
          {sites.map((site) => button(site.name, isolating(site.members)))}
        </div>
      )}
      <div role="group" aria-label="Isolate a group for 30 s">
        <b>Isolate a group</b>
        {ids.map((id) => (
          <label key={id}>
            <input type="checkbox" checked={selected.includes(id)} onChange={() => toggle(id)} /> {id}
          </label>
        ))}
        {button('Partition from the others', isolating(selected))}
      </div>
      <HelpText>Partitions heal after 30 s, even if this page is closed.</HelpText>
      <ErrorMessage text={errorMessage.value} />
    </>
  );
}

/** Shows which links are currently cut, and for how much longer. */
export function ActivePartitions() {
  const { isBusy, errorMessage, run } = useAsyncTask();
  const cuts = localCluster.value?.cuts ?? [];
  const hasPartitions = cuts.length > 0;
  useEffect(() => {
    if (!hasPartitions) return undefined;
    const timer = setInterval(() => void refreshLocalCluster(), POLL_MS);
    return () => clearInterval(timer);
  }, [hasPartitions]);
  if (!hasPartitions || members.value.length === 0) return null;
  const seconds = Math.ceil(Math.max(...cuts.map(({ endsInMs }) => endsInMs)) / 1000);
  return (
    <p class="callout">
      <span role="status">Partitioned: {cuts.map(({ between: [a, b] }) => `${a} – ${b}`).join(', ')}.</span>{' '}
      The partition heals in {seconds} s.{' '}
      <Button disabled={isBusy.value} onClick={() => run(() => injectFault({ do: 'mend' }))}>
        Heal now
      </Button>
      <ErrorMessage text={errorMessage.value} />
    </p>
  );
}
