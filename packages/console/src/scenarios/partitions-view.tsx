/**
 * Buttons that inject network partitions into a local test cluster, by link or by group, and the list of active
 * partitions.
 */
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { Button, Help, Problem } from '../parts/basics.js';
import { useAsyncTask } from '../parts/hooks.js';
import { askedId, leadership, members, switchToMember } from '../state/cluster.js';
import { injectFault, local, refreshLocalCluster } from '../state/local.js';
import { hrefOf } from '../state/route.js';

const POLL_MS = 1_000;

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

/** Buttons that cut any network link, or isolate any group of replicas. */
export function PartitionButtons({ ids }: { readonly ids: readonly number[] }) {
  const { isBusy, problem, run } = useAsyncTask();
  const group = useSignal<readonly number[]>([]);
  const chosen = group.value.filter((id) => ids.includes(id));
  const others = ids.filter((id) => !chosen.includes(id));
  const toggle = (id: number): void => {
    group.value = chosen.includes(id) ? chosen.filter((other) => other !== id) : [...chosen, id];
  };
  const button = (title: string, sides: Sides) => (
    <Button
      key={title}
      disabled={isBusy.value || sides.some((side) => side.length === 0)}
      onClick={() => run(() => cut(sides))}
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
      <div role="group" aria-label="Cut a group off for 30 s">
        <b>Cut a group</b>
        {ids.map((id) => (
          <label key={id}>
            <input type="checkbox" checked={chosen.includes(id)} onChange={() => toggle(id)} /> {id}
          </label>
        ))}
        {button('Cut off from the others', [chosen, others])}
      </div>
      <Help>What is cut here mends after 30 s, also when this page is closed.</Help>
      <Problem text={problem.value} />
    </>
  );
}

/** Shows which links are currently cut, and for how much longer. */
export function ActivePartitions() {
  const { isBusy, problem, run } = useAsyncTask();
  const cuts = local.value?.cuts ?? [];
  const isAny = cuts.length > 0;
  useEffect(() => {
    if (!isAny) return undefined;
    const timer = setInterval(() => void refreshLocalCluster(), POLL_MS);
    return () => clearInterval(timer);
  }, [isAny]);
  if (!isAny || members.value.length === 0) return null;
  const seconds = Math.ceil(Math.max(...cuts.map(({ endsInMs }) => endsInMs)) / 1000);
  return (
    <p class="cuts-now">
      <span role="status">Cut: {cuts.map(({ between: [a, b] }) => `${a} – ${b}`).join(', ')}.</span> It mends
      in {seconds} s.{' '}
      <Button disabled={isBusy.value} onClick={() => run(() => injectFault({ do: 'mend' }))}>
        Mend it now
      </Button>
      <Problem text={problem.value} />
    </p>
  );
}

// Injects network partitions into a local cluster. The replicas heal them automatically.

/** Groups of replicas that will not reach each other. */
export type Sides = readonly (readonly number[])[];

/** @throws ApiError */
async function cut(sides: Sides): Promise<void> {
  await injectFault({ do: 'cut', sides });
  // Switch to the replica that can reach the most peers, since it shows best what happens next.
  const reachableCount = (a: number): number =>
    members.value.filter(({ id }) => !isBetween(a, id, sides)).length;
  const [best] = members.value.toSorted((a, b) => reachableCount(b.id) - reachableCount(a.id));
  if (best !== undefined && reachableCount(best.id) > reachableCount(askedId.value))
    await switchToMember(best);
}

function isBetween(a: number, b: number, sides: Sides): boolean {
  const [sideOfA, sideOfB] = [a, b].map((id) => sides.findIndex((side) => side.includes(id)));
  return sideOfA !== -1 && sideOfB !== -1 && sideOfA !== sideOfB;
}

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
