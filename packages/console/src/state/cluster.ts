/**
 * What the page knows of the replicas. With an admin's token it hears all changes from `GET /v1/live`. With
 * another token it asks this replica for its own status now and then.
 */
import { type Finding, findings, type ReplicaHealth } from '@kvd/health';
import { computed, effect, signal } from '@preact/signals';
import { asked, isCutOff, isRefusal, reach } from '../api/call.js';
import { serverEvents } from '../api/streams.js';
import type { Leadership, Member, ReplicaEvent, Status } from '../api/types.js';
import type { Step } from '../protocol/step.js';
import { goOnWith, ownCluster, readStatus, remember, remembered } from './identity.js';
import { hearSteps, pastElections } from './live-steps.js';
import { local, lookForLocal, processOf } from './local.js';
import { begin, hasProblem, isAdmin } from './session.js';

const RETRY_MS = 1_000;
/** Between two replicas that the page asks, so that refusals do not make it ask without end. */
const PAUSE_MS = 100;
const POLL_MS = 2_000;
/** A replica that has told nothing for this long is paused, or its machine is gone. It tells its state every second. */
const SILENT_MS = 3_500;
/** A change of leader takes less. */
const ELECTION_MS = 1_500;
/** Between two looks for a replica that hears a leader. */
const LED_MS = 3_000;
const LOAD_KEPT = 60;

export interface Replica {
  readonly id: number;
  readonly address: string;
  readonly silent: boolean;
  /** When the replica was last heard; 0: never. */
  readonly heardMs: number;
  /** The last event of the replica, even if it is silent now. */
  readonly last: ReplicaEvent;
  /** The latest shares of a core that it used, for the small curve. */
  readonly cpu: readonly number[];
}

export const replicas = signal<ReadonlyMap<number, Replica>>(new Map());
/** `lost`: no replica answers. */
export const connection = signal<'opening' | 'open' | 'lost'>('opening');
/** The replica that served the page; 0: not known yet. */
export const servedBy = signal(0);
/** The replica that the page asks now. */
export const askedId = signal(0);
export const nowMs = signal(Date.now());

/**
 * False until each member has told its state or is known to be silent. Before that the page cannot judge the
 * cluster.
 */
export const isKnown = signal(false);

/** Is every replica that can be heard telling its steps? What happens before that is not seen. */
export const isListening = computed(
  () =>
    connection.value === 'open' &&
    members.value.length > 0 &&
    members.value.every(({ id }) => replicas.value.has(id)),
);

export const members = computed<readonly Member[]>(() => {
  const lists = [...replicas.value.values()].map(({ last }) => last.status?.members ?? []);
  return lists.sort((a, b) => b.length - a.length)[0] ?? [];
});

/** The members that vote, witnesses among them. */
export const voters = computed(() => members.value.filter(({ role }) => role !== 'learner'));

/** The members that this page does not ask. */
export const otherMembers = computed(() => members.value.filter(({ id }) => id !== askedId.value));

/** The leader that most recently began, as its followers or it itself say. Null: nobody leads. */
export const leadership = computed<Leadership | null>(() => {
  const all = [...replicas.value.values()].filter(({ silent }) => !silent);
  const said = all.flatMap(({ last }) =>
    last.leadership && last.leadership.leader > 0 ? [last.leadership] : [],
  );
  const own = all.find(({ id, last }) => last.status?.role === 'leader' && last.leadership?.leader === id);
  return own?.last.leadership ?? said.sort((a, b) => b.since - a.since)[0] ?? null;
});

export const problems = computed<readonly Finding[]>(() => {
  if (!isKnown.value) return [];
  const id = askedId.value;
  if (processOf(id) === 'cut-off')
    return [
      {
        severity: 'warning',
        replica: id,
        sentence: `Replica ${id}, which this page asks, is cut off. So it cannot say how the others are.`,
        command: `kvctl cluster reconnect ${id}`,
      },
    ];
  const known = [...replicas.value.values()].map(healthOf);
  return findings({ replicas: known, nowMs: nowMs.value });
});

effect(() => {
  if (servedBy.value > 0 && members.value.length > 0) remember(ownCluster(), servedBy.value, members.value);
});

let cutOffSinceMs = 0;
effect(() => {
  // A page that is opened now does not wait.
  if (isCutOff.value) cutOffSinceMs = connection.peek() === 'opening' ? 0 : Date.now();
});

/** True if what the page reads may be old, because the replica that it asks reaches no majority. */
export const isOld = computed(() => isCutOff.value && nowMs.value - cutOffSinceMs >= ELECTION_MS);

effect(() => {
  if (isOld.value) void goWhereItIsLed();
});

/** A replica that hears no leader may be cut off. While another one hears one, the page asks that. */
async function goWhereItIsLed(): Promise<void> {
  while (isOld.peek()) {
    await sleep(RETRY_MS);
    const others = otherMembers.peek().filter(({ role }) => role !== 'witness');
    if (document.hidden || !isOld.peek() || others.length === 0) continue;
    if (await goOnWith(others, ownCluster(), true)) return;
    await sleep(LED_MS);
  }
}

function healthOf({ id, address, silent, last }: Replica): ReplicaHealth {
  return {
    id,
    address,
    error: silent ? 'nothing is heard of it' : '',
    status: silent ? {} : { ...last.status },
    load: last.load && { ...last.load },
    process: processOf(id),
  };
}

function hear(event: ReplicaEvent): void {
  const old = replicas.value.get(event.id);
  // A silent replica keeps its last status.
  const last = event.silent && old !== undefined ? { ...old.last, silent: true } : event;
  const named = members.value.find(({ id }) => id === event.id);
  const address = event.status?.address ?? old?.address ?? named?.address ?? '';
  const cpu = [...(old?.cpu ?? []), event.load?.cpu ?? 0].slice(-LOAD_KEPT);
  const all = new Map(replicas.value).set(event.id, {
    id: event.id,
    address,
    silent: event.silent,
    heardMs: event.silent ? (old?.heardMs ?? 0) : Date.now(),
    last,
    cpu,
  });
  if (old !== undefined && old.silent !== event.silent && local.value !== null) void lookForLocal();
  const ids = new Set((event.status?.members ?? []).map(({ id }) => id));
  if (event.status?.role === 'leader' && ids.size > 0)
    for (const id of all.keys()) if (!ids.has(id)) all.delete(id);
  replicas.value = new Map([...all].sort(([a], [b]) => a - b));
  if (event.id === askedId.value && event.status !== null) isCutOff.value = !event.status.ready;
  nowMs.value = Date.now();
  isKnown.value ||= members.value.every(({ id }) => replicas.value.has(id));
}

/** Follows the cluster until `signal` fires, through whichever replica answers. */
export async function follow(signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const from = asked.peek();
    try {
      const status = await readStatus(true, signal);
      learn(status);
      // Nobody had answered before.
      if (hasProblem()) await begin();
      if (status.local === true && isAdmin.value) void lookForLocal();
      if (isAdmin.value) await listen(signal);
      else await poll(signal);
      if (signal.aborted) return;
      // The replica has ended the stream. Who answers there next may be another one.
      reach.value = 'silent';
    } catch (error) {
      if (signal.aborted) return;
      // Tokens were turned on, or this one has ended.
      if (isRefusal(error, 401) || isRefusal(error, 403)) await begin();
      else if (asked.peek() === from) {
        if (reach.peek() === 'open') reach.value = 'silent';
        if (!(await goOn())) connection.value = 'lost';
      }
    }
    await sleep(connection.value === 'lost' ? RETRY_MS : PAUSE_MS);
  }
}

/** Asks another replica than the one that is silent. */
async function goOn(): Promise<boolean> {
  const known = members.value.length === 0 ? (remembered()?.members ?? []) : members.value;
  const others = known.filter(({ id }) => id !== askedId.value);
  const clusterId = ownCluster() || (remembered()?.clusterId ?? '');
  const witnesses = others.filter(({ role }) => role === 'witness');
  const full = others.filter(({ role }) => role !== 'witness');
  return (await goOnWith(full, clusterId)) || (await goOnWith(witnesses, clusterId));
}

/** Lets the page ask this replica from now on. False: it does not answer, or is of another cluster. */
export function turnTo(member: Member): Promise<boolean> {
  return goOnWith([member], ownCluster());
}

/** Shows what one replica knows until all have told their state. */
function learn(status: Status): void {
  askedId.value = status.id;
  servedBy.value ||= asked.peek() === '' ? status.id : (remembered()?.servedBy ?? status.id);
  isCutOff.value = !status.ready;
  for (const member of status.members ?? [])
    if (!(replicas.value.has(member.id) && member.connected)) hear(seenFrom(status, member));
}

async function listen(signal: AbortSignal): Promise<void> {
  const silence = new AbortController();
  const give = (): number => setTimeout(() => silence.abort(), SILENT_MS);
  let timer = give();
  try {
    await serverEvents(
      '/v1/live',
      AbortSignal.any([signal, silence.signal]),
      (type, data) => {
        clearTimeout(timer);
        timer = give();
        if (type === 'replica') hear(data as ReplicaEvent);
        if (type === 'steps') hearSteps(data as Step[]);
        if (type === 'elections') pastElections.value = data as Step[];
      },
      () => (connection.value = 'open'),
    );
  } finally {
    clearTimeout(timer);
  }
}

async function poll(signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const status = await readStatus(true, signal);
    hear({ id: status.id, silent: false, status, load: null });
    for (const member of status.members ?? []) if (member.id !== status.id) hear(seenFrom(status, member));
    connection.value = 'open';
    await sleep(POLL_MS);
  }
}

/** What a replica knows about a member. */
function seenFrom(status: Status, { id, address, role, connected }: Member): ReplicaEvent {
  const { leader } = status;
  if (id === status.id) return { id, silent: false, status, load: null };
  const does = role === 'voter' ? (id === leader ? 'leader' : 'follower') : role;
  return { id, silent: !connected, status: { id, address, role: does, ready: true, leader }, load: null };
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
