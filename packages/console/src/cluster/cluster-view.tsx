/** The Cluster view: current problems, which replica leads and why, and the health of each replica. */
import type { Member } from '../api/types.js';
import { FaultButtons } from '../faults/fault-buttons.js';
import { LastHour } from '../metrics/metrics-view.js';
import {
  askedId,
  connection,
  isKnown,
  leadership,
  nowMs,
  otherMembers,
  problems,
  type Replica,
  replicas,
  switchToMember,
  voters,
} from '../state/cluster.js';
import { processOf } from '../state/local.js';
import { isAdmin } from '../state/session.js';
import { Command } from '../ui/command.js';
import { Button } from '../ui/controls.js';
import { bytes, clock, count, duration, shortTime } from '../ui/format.js';
import { useAsyncTask } from '../ui/hooks.js';
import { Sparkline } from '../ui/sparkline.js';
import { Empty, Help, type Parent, Problem, Term } from '../ui/text.js';
import { Drills } from './drills-panel.js';

export function ClusterView() {
  const all = [...replicas.value.values()];
  if (!isKnown.value)
    return (
      <Empty>
        {connection.value === 'lost' ? 'No replica has answered yet.' : 'Listening to the replicas…'}
      </Empty>
    );
  return (
    <>
      <Summary />
      <Findings />
      <section class="replicas" aria-label="Replicas">
        {all.map((replica) => (
          <ReplicaCard key={replica.id} {...replica} />
        ))}
      </section>
      <LastHour />
      <Drills />
      {!isAdmin.value && (
        <Help>
          Your token shows the replica that this page asks. An admin's token shows all of them at work.
        </Help>
      )}
    </>
  );
}

/** The state of the cluster at a glance. */
function Summary() {
  const worst = problems.value.find(({ severity }) => severity !== 'note')?.severity;
  const isOld = connection.value === 'lost';
  const title = { alarm: 'Needs help now', warning: 'Works, with something to mend' };
  const votes = voters.value.length;
  const spare = Math.ceil(votes / 2) - 1;
  return (
    <section class={`summary ${isOld ? 'old' : (worst ?? 'well')}`}>
      <h1>
        {isOld
          ? `How it was at ${clock(nowMs.value)}`
          : worst === undefined || worst === 'note'
            ? 'All is well'
            : title[worst]}
      </h1>
      <p>
        <Leader />
        {worst === undefined && votes > 0 && (
          <>
            {' '}
            {votes} replicas <Term help="Every change needs the yes of more than half of them.">vote</Term>:{' '}
            {spare === 0 ? 'none' : spare} of them may fail, and the cluster goes on.
          </>
        )}
      </p>
      <PartitionHint />
    </section>
  );
}

/**
 * Offers a switch to the other replicas. A partitioned replica hears from none of its peers, even though they may be
 * healthy.
 */
function PartitionHint() {
  const others = otherMembers.value;
  const areSilent = others.every(({ id }) => replicas.value.get(id)?.silent);
  const areDown = others.every(({ id }) => processOf(id) === 'stopped');
  if (!areSilent || areDown) return null;
  return (
    <div class="elsewhere">
      This is what replica {askedId.value} hears. If it is cut off, another one knows more: <OtherReplicas />
    </div>
  );
}

function Leader() {
  const now = leadership.value;
  if (now === null) {
    // The time of the election is available only with an admin token.
    const leader = replicas.value.get(askedId.value)?.last.status?.leader ?? 0;
    return <>{leader === 0 ? 'No replica leads at the moment.' : `Replica ${leader} leads.`}</>;
  }
  return (
    <>
      Replica {now.leader} has{' '}
      <Term help="One replica at a time puts all changes in order. The others follow it, and one of them takes over when it falls silent.">
        led
      </Term>{' '}
      for {duration(Math.max(0, nowMs.value - now.since))}, since {clock(now.since)}.
      {now.why === '' ? '' : ` It stood for election because ${now.why}.`}
    </>
  );
}

function Findings() {
  if (problems.value.length === 0) return null;
  return (
    <ul class="findings" aria-label="What is wrong, the worst first">
      {problems.value.map(({ severity, sentence, command }) => (
        <li key={sentence} class={severity}>
          <p>{sentence}</p>
          {command !== '' && <Command text={command} />}
        </li>
      ))}
    </ul>
  );
}

/** Lets the user switch to another replica, which may have more information. */
function OtherReplicas() {
  const { isBusy, problem, rerun } = useAsyncTask();
  const turn = async (member: Member): Promise<void> => {
    if (!(await switchToMember(member)))
      throw new Error(`Replica ${member.id} does not answer this page at ${member.address}.`);
  };
  return (
    <>
      <span class="actions">
        {otherMembers.value.map((member) => (
          <Button key={member.id} disabled={isBusy.value} onClick={() => rerun(() => turn(member))}>
            Ask replica {member.id}
          </Button>
        ))}
      </span>
      <Problem text={problem.value} />
    </>
  );
}

const ROLES: Readonly<Record<string, string>> = {
  leader: 'Puts all changes in order, and asks the others to write them to their disks.',
  follower: 'Writes what the leader proposes to its disk, and says so. Takes over when the leader is silent.',
  candidate: 'Asks the others whether it may lead.',
  learner: 'Gets all data, and does not vote.',
  witness: 'Votes, but holds no data.',
  founding: 'Waits for the other replicas, to begin the cluster.',
  stopped: 'Takes no part.',
};

/** Labels for an unresponsive replica. On a local test cluster, the console knows the cause. */
const SILENT = { running: 'silent', stopped: 'not running', paused: 'paused', 'cut-off': 'cut off' } as const;

/** One replica: its role, replication lag, disk, load and certificate. */
function ReplicaCard({ id, address, silent, heardMs, last, cpu }: Replica) {
  const { status, load } = last;
  const role = silent ? 'silent' : (status?.role ?? 'silent');
  return (
    <article class={`replica ${role}`} aria-label={`Replica ${id}`}>
      <header>
        <h2>Replica {id}</h2>
        <span class="role">
          {silent ? SILENT[processOf(id) ?? 'running'] : <Term help={ROLES[role] ?? ''}>{role}</Term>}
        </span>
        <span class="address">
          {address}
          {id === askedId.value ? ' · this page' : ''}
        </span>
      </header>
      <dl>
        {silent && (
          <Stat name="last heard" help="Since then, this replica has told the others nothing.">
            {heardMs === 0 ? 'not since this page was opened' : `at ${clock(heardMs)}`}
          </Stat>
        )}
        {silent || status?.appliedThrough === undefined ? null : (
          <Stat name="behind" help="Changes that are chosen, and that this replica has not applied yet.">
            {behind(status.appliedThrough)}
          </Stat>
        )}
        {load === null || silent ? null : (
          <>
            <Stat
              name="disk"
              help="How long a write takes until it is safe on the disk; what kvd's files take; what is free."
            >
              {load.syncMs === 0 ? 'no writes' : `${shortTime(load.syncMs)} a write`} ·{' '}
              {bytes(load.dataBytes)} · {bytes(load.diskFreeBytes)} free
            </Stat>
            <Stat name="load" help="Of one processor core; memory; requests in the last second.">
              <Sparkline values={cpu} top={0.2} /> {Math.round(load.cpu * 100)} % ·{' '}
              {bytes(load.residentBytes)} · {count(Math.round(load.requestsPerSecond))}/s
            </Stat>
          </>
        )}
        {status?.tls !== undefined && (
          <Stat
            name="certificate"
            help="Shows clients and other replicas that this is really a replica of this cluster."
          >
            {duration(Math.max(0, Date.parse(status.tls.certExpires) - nowMs.value))} left
          </Stat>
        )}
        {status?.version === undefined || silent ? null : (
          <Stat name="runs for" help="Since its last start, and which version it is.">
            {duration(status.uptimeMs ?? 0)} · {status.version}
          </Stat>
        )}
      </dl>
      <FaultButtons id={id} />
    </article>
  );
}

function Stat({ name, help, children }: { readonly name: string; readonly help: string } & Parent) {
  return (
    <div>
      <dt>
        <Term help={help}>{name}</Term>
      </dt>
      <dd>{children}</dd>
    </div>
  );
}

function behind(appliedThrough: number): string {
  const all = [...replicas.value.values()].map(({ last }) => last.status?.chosenThrough ?? 0);
  const lag = Math.max(0, Math.max(...all) - appliedThrough);
  return lag === 0 ? 'nothing' : count(lag);
}
