/**
 * The web console's live picture of the cluster, as Preact signals that the views read. followCluster() keeps it
 * current.
 *
 * The page talks to one replica at a time, the endpoint. With an admin token, the endpoint streams the state of all
 * replicas and their protocol events (steps) through `GET /v1/live`. With any other token, the page polls the
 * endpoint's status. If the endpoint stops responding or loses its quorum, the page fails over to another replica.
 *
 * A replica is *silent* while it sends no reports. A witness is a member that votes but stores no keys. `localCluster`
 * is set for a test cluster that kvctl runs on one machine, where the console also knows the state of the processes.
 */
import { type Finding, findings, type ReplicaHealth } from '@kvd/diagnostics';
import { computed, effect, signal } from '@preact/signals';
import { endpointUrl, hasNoQuorum, isApiError, reachability } from '../api/call.js';
import { readServerEvents } from '../api/streams.js';
import type { Leadership, Member, ReplicaEvent, ReplicaStatus } from '../api/types.js';
import type { Step } from '../protocol/step.js';
import { sleep } from '../sleep.js';
import { currentClusterId, readStatus } from './endpoint-status.js';
import { failOverTo } from './failover.js';
import { receiveSteps, pastElections } from './live-steps.js';
import { localCluster, refreshLocalCluster, processStateOf } from './local.js';
import { saveMembership, savedMembership } from './saved-membership.js';
import { startSession, hasSessionError, isAdmin } from './session.js';

const RETRY_MS = 1_000;
/** The pause between connection attempts, so that rejections do not cause a busy loop. */
const PAUSE_MS = 100;
const POLL_MS = 2_000;
/**
 * A replica that has reported nothing for this long is paused, or its machine is down. Replicas report their state
 * every second.
 */
const UNREACHABLE_AFTER_MS = 3_500;
/** A normal leader election takes less time than this. */
const ELECTION_MS = 1_500;
/** The pause between searches for a replica that has a leader. */
const LEADER_SEARCH_MS = 3_000;
const CPU_SAMPLES_MAX = 60;

export interface ObservedReplica {
  readonly id: number;
  readonly address: string;
  /** True if the replica has stopped reporting. */
  readonly silent: boolean;
  /** When the replica last reported, or 0 if it never has. */
  readonly lastSeenMs: number;
  /** The last event of the replica, even if it is silent now. */
  readonly lastEvent: ReplicaEvent;
  /** The latest CPU usage samples, as fractions of one core, for the sparkline. */
  readonly cpu: readonly number[];
}

export const replicas = signal<ReadonlyMap<number, ObservedReplica>>(new Map());
/** `lost`: no replica responds. */
export const connection = signal<'opening' | 'open' | 'lost'>('opening');
/** The replica that served the page; 0: not known yet. */
export const servedBy = signal(0);
/** The id of the current endpoint: the replica that receives the page's requests. */
export const endpointId = signal(0);
/** The time of the latest replica event. It stands still while no replica responds. */
export const nowMs = signal(Date.now());

/**
 * False until each member has reported its state or is known to be unresponsive. Until then the page cannot assess the
 * cluster's health.
 */
export const isClusterKnown = signal(false);

/** True once every reachable replica is streaming its steps. Anything that happens earlier is not observed. */
export const isStreamingSteps = computed(
  () =>
    connection.value === 'open' &&
    members.value.length > 0 &&
    members.value.every(({ id }) => replicas.value.has(id)),
);

/** The cluster's members: the longest list that any replica has reported. */
export const members = computed<readonly Member[]>(() => {
  const memberLists = [...replicas.value.values()].map(({ lastEvent }) => lastEvent.status?.members ?? []);
  return memberLists.sort((a, b) => b.length - a.length)[0] ?? [];
});

/** The members that vote, witnesses among them. */
export const voters = computed(() => members.value.filter(({ role }) => role !== 'learner'));

/** The members other than the current endpoint. */
export const otherMembers = computed(() => members.value.filter(({ id }) => id !== endpointId.value));

/** The most recent leadership, as reported by the leader itself or by its followers. Null if there is no leader. */
export const leadership = computed<Leadership | null>(() => {
  const responsive = [...replicas.value.values()].filter(({ silent }) => !silent);
  const reported = responsive.flatMap(({ lastEvent }) =>
    lastEvent.leadership && lastEvent.leadership.leader > 0 ? [lastEvent.leadership] : [],
  );
  const selfReported = responsive.find(
    ({ id, lastEvent }) => lastEvent.status?.role === 'leader' && lastEvent.leadership?.leader === id,
  );
  return selfReported?.lastEvent.leadership ?? reported.sort((a, b) => b.since - a.since)[0] ?? null;
});

/** The cluster's current health problems, most severe first. */
export const problems = computed<readonly Finding[]>(() => {
  if (!isClusterKnown.value) return [];
  const id = endpointId.value;
  // On a local test cluster, the console knows that fault injection has isolated this replica.
  if (processStateOf(id) === 'cut-off')
    return [
      {
        severity: 'warning',
        replica: id,
        sentence: `This page is connected to replica ${id}, which is partitioned, so the state of the other replicas is unknown.`,
        command: `kvctl cluster reconnect ${id}`,
      },
    ];
  const healthReports = [...replicas.value.values()].map(healthOf);
  return findings({ replicas: healthReports, nowMs: nowMs.value });
});

effect(() => {
  if (servedBy.value > 0 && members.value.length > 0)
    saveMembership(currentClusterId(), servedBy.value, members.value);
});

let noQuorumSinceMs = 0;
effect(() => {
  // Reads count as stale only after ELECTION_MS without a quorum. On a newly opened page, 0 skips that grace period.
  if (hasNoQuorum.value) noQuorumSinceMs = connection.peek() === 'opening' ? 0 : Date.now();
});

/** True if reads may be stale because the current endpoint cannot reach a majority. */
export const isDataStale = computed(() => hasNoQuorum.value && nowMs.value - noQuorumSinceMs >= ELECTION_MS);

effect(() => {
  if (isDataStale.value) void failOverToQuorum();
});

/** A replica without a leader may be partitioned. If another replica has a leader, the page fails over to it. */
async function failOverToQuorum(): Promise<void> {
  while (isDataStale.peek()) {
    await sleep(RETRY_MS);
    const others = otherMembers.peek().filter(({ role }) => role !== 'witness');
    if (document.hidden || !isDataStale.peek() || others.length === 0) continue;
    // `true`: accept only a replica that has a leader.
    if (await failOverTo(others, currentClusterId(), true)) return;
    await sleep(LEADER_SEARCH_MS);
  }
}

function healthOf({ id, address, silent, lastEvent }: ObservedReplica): ReplicaHealth {
  return {
    id,
    address,
    error: silent ? 'no reports received' : '',
    status: silent ? {} : { ...lastEvent.status },
    load: lastEvent.load && { ...lastEvent.load },
    process: processStateOf(id),
  };
}

function onReplicaEvent(event: ReplicaEvent): void {
  const previous = replicas.value.get(event.id);
  // A silent replica keeps its last status.
  const lastEvent = event.silent && previous !== undefined ? { ...previous.lastEvent, silent: true } : event;
  const member = members.value.find(({ id }) => id === event.id);
  const address = event.status?.address ?? previous?.address ?? member?.address ?? '';
  const cpu = [...(previous?.cpu ?? []), event.load?.cpu ?? 0].slice(-CPU_SAMPLES_MAX);
  const updatedReplicas = new Map(replicas.value).set(event.id, {
    id: event.id,
    address,
    silent: event.silent,
    lastSeenMs: event.silent ? (previous?.lastSeenMs ?? 0) : Date.now(),
    lastEvent,
    cpu,
  });
  if (previous !== undefined && previous.silent !== event.silent && localCluster.value !== null)
    void refreshLocalCluster();
  // The leader's member list is authoritative: forget replicas that are no longer in it.
  const memberIds = new Set((event.status?.members ?? []).map(({ id }) => id));
  if (event.status?.role === 'leader' && memberIds.size > 0)
    for (const id of updatedReplicas.keys()) if (!memberIds.has(id)) updatedReplicas.delete(id);
  replicas.value = new Map([...updatedReplicas].sort(([a], [b]) => a - b));
  if (event.id === endpointId.value && event.status !== null) hasNoQuorum.value = !event.status.ready;
  nowMs.value = Date.now();
  isClusterKnown.value ||= members.value.every(({ id }) => replicas.value.has(id));
}

/** Follows the cluster state until `signal` is aborted, failing over to whichever replica responds. */
export async function followCluster(signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const attemptedUrl = endpointUrl.peek();
    try {
      // `true`: send the token if the full status requires it.
      const status = await readStatus(true, signal);
      applyStatus(status);
      // If the token's permissions could not be read earlier, try again now that a replica responds.
      if (hasSessionError()) await startSession();
      if (status.local === true && isAdmin.value) void refreshLocalCluster();
      if (isAdmin.value) await streamLiveEvents(signal);
      else await pollStatus(signal);
      if (signal.aborted) return;
      // The replica closed the stream. A different cluster may respond at that address next, so this value of
      // `reachability` blocks all requests but the status until the cluster has been identified again.
      reachability.value = 'silent';
    } catch (error) {
      if (signal.aborted) return;
      // Authentication has been enabled, or this token is no longer valid.
      if (isApiError(error, 401) || isApiError(error, 403)) await startSession();
      else if (endpointUrl.peek() === attemptedUrl) {
        if (reachability.peek() === 'open') reachability.value = 'silent';
        if (!(await failOver())) connection.value = 'lost';
      }
    }
    await sleep(connection.value === 'lost' ? RETRY_MS : PAUSE_MS);
  }
}

/**
 * Switches to another member that responds, preferring those with data to witnesses. If no member list has been
 * received yet, uses the one that the browser saved earlier. Returns false if no member responds.
 */
async function failOver(): Promise<boolean> {
  const knownMembers = members.value.length === 0 ? (savedMembership()?.members ?? []) : members.value;
  const others = knownMembers.filter(({ id }) => id !== endpointId.value);
  const clusterId = currentClusterId() || (savedMembership()?.clusterId ?? '');
  const witnesses = others.filter(({ role }) => role === 'witness');
  const dataReplicas = others.filter(({ role }) => role !== 'witness');
  return (await failOverTo(dataReplicas, clusterId)) || (await failOverTo(witnesses, clusterId));
}

/** Makes this replica the current endpoint. Returns false if it does not respond or belongs to another cluster. */
export function switchToMember(member: Member): Promise<boolean> {
  return failOverTo([member], currentClusterId());
}

/** Shows one replica's view of the cluster until all replicas have reported their own state. */
function applyStatus(status: ReplicaStatus): void {
  endpointId.value = status.id;
  servedBy.value ||= endpointUrl.peek() === '' ? status.id : (savedMembership()?.servedBy ?? status.id);
  hasNoQuorum.value = !status.ready;
  for (const member of status.members ?? [])
    if (!(replicas.value.has(member.id) && member.connected)) onReplicaEvent(memberEventOf(status, member));
}

/** Reads the `/v1/live` stream until it ends. Throws if no event arrives for UNREACHABLE_AFTER_MS. */
async function streamLiveEvents(signal: AbortSignal): Promise<void> {
  const silenceAbort = new AbortController();
  const startSilenceTimer = (): number => setTimeout(() => silenceAbort.abort(), UNREACHABLE_AFTER_MS);
  let timer = startSilenceTimer();
  try {
    await readServerEvents(
      '/v1/live',
      AbortSignal.any([signal, silenceAbort.signal]),
      (type, data) => {
        clearTimeout(timer);
        timer = startSilenceTimer();
        if (type === 'replica') onReplicaEvent(data as ReplicaEvent);
        if (type === 'steps') receiveSteps(data as Step[]);
        if (type === 'elections') pastElections.value = data as Step[];
      },
      () => (connection.value = 'open'),
    );
  } finally {
    clearTimeout(timer);
  }
}

/**
 * The substitute for streamLiveEvents() without an admin token. The state of every member is derived from the
 * endpoint's status.
 */
async function pollStatus(signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const status = await readStatus(true, signal);
    onReplicaEvent({ id: status.id, silent: false, status, load: null });
    for (const member of status.members ?? [])
      if (member.id !== status.id) onReplicaEvent(memberEventOf(status, member));
    connection.value = 'open';
    await sleep(POLL_MS);
  }
}

/** Derives the state of a member from one replica's status. */
function memberEventOf(status: ReplicaStatus, { id, address, role, connected }: Member): ReplicaEvent {
  const { leader } = status;
  if (id === status.id) return { id, silent: false, status, load: null };
  const statusRole = role === 'voter' ? (id === leader ? 'leader' : 'follower') : role;
  return {
    id,
    silent: !connected,
    status: { id, address, role: statusRole, ready: true, leader },
    load: null,
  };
}
