/**
 * The judge of what replicas tell. Until a replica loads its state anew, it tells nobody anything older than it told
 * before. That holds for every read, for stale ones too, and for where a watch begins. What it said to be compacted
 * stays so.
 *
 * The judge stands at the doors of the replicas, because a client may be so near that its next question comes right
 * after the answer. It does not know who asks: a client may use several connections.
 */
import type { Identity } from '@kvd/paxos';
import {
  type CommandResult,
  holdsPrograms,
  type Request,
  type Response,
  type WatchMessage,
  type WatchRequest,
} from '@kvd/protocol';
import { keysAsked } from '../reference/plain-txn.js';
import { revisionAsked } from './answers.js';
import { Starts } from './starts.js';
import type { Reached } from './states.js';
import { safety } from './violation.js';

/** What the judge knows of the log and of the replicas. */
export interface KnownStates {
  reachedWith(command: Uint8Array, result: CommandResult): Reached | null;
  loadsOf(identity: Identity): number;
}

/** What it knows of the run: the time, the releases and the network. */
export interface ToldSurroundings {
  nowMs(): number;
  /** Speed of the fastest replica's clock; 1 is right. */
  readonly fastest: number;
  readonly tickMs: number;
  /** Does a replica, or the cluster as a whole, still go by a release that cannot keep these rules? */
  isOld(): boolean;
  /** False: messages between replicas may overtake each other, which no real connection allows. */
  readonly isInOrder: boolean;
}

const NOTHING: Reached = { revision: 0, compactRevision: 0 };

export class Told {
  /**
   * The newest that each replica has told since it last loaded its state, to those who asked for keys of programs and to
   * all others.
   */
  private readonly byLoad = new Map<string, Reached>();
  private readonly starts = new Starts();

  constructor(
    private readonly states: KnownStates,
    private readonly surroundings: ToldSurroundings,
  ) {}

  /** Called when a request reaches the replica. Returns the function that judges the answer as it leaves. */
  asks(replica: Identity, request: Request): (response: Response) => void {
    // Also while the cluster is an old one: the same command may be sent again to the new cluster that
    // follows it.
    const onResult =
      request.type === 'mutate' ? this.starts.onCommand(replica.replicaId, request.command) : null;
    if (this.surroundings.isOld()) return () => undefined;
    const load = this.loadOf(replica);
    const ofPrograms = asksForPrograms(request);
    const before = this.toldIn(load, ofPrograms);
    const askedMs = this.surroundings.nowMs();
    return (response) => {
      if (this.loadOf(replica) === load) judgeAnswer(replica, request, response, before);
      // Otherwise what came in later may have been asked for before.
      if (response.type === 'result' && this.surroundings.isInOrder) onResult?.(response.result);
      const told = this.reachedBy(request, response);
      this.starts.told(told.revision);
      // At its deadline a request is answered with what is known, even if this replica has not applied it
      // yet.
      if (this.loadOf(replica) === load && !this.isDue(request, askedMs)) this.note(load, told, ofPrograms);
    };
  }

  /** Called when a watch is asked for at the replica. Returns the function that judges each message to it. */
  watches(replica: Identity, request: WatchRequest): (message: WatchMessage) => void {
    if (this.surroundings.isOld()) return () => undefined;
    const { fromRevision } = request;
    const load = this.loadOf(replica);
    const ofPrograms = asksForPrograms(request);
    const before = this.toldIn(load, ofPrograms);
    const onBegin = fromRevision === 0 ? this.starts.onWatch(replica.replicaId) : null;
    return (message) => {
      if (message.type === 'created') {
        if (this.loadOf(replica) === load) judgeBegin(replica, fromRevision, message.revision, before);
        onBegin?.(message.revision);
      }
      const now = this.loadOf(replica);
      const told = reachedByWatch(message, now === load ? fromRevision : Number.POSITIVE_INFINITY);
      this.starts.told(told.revision);
      this.note(now, told, ofPrograms);
    };
  }

  private loadOf(replica: Identity): string {
    return `${replica.incarnation} ${this.states.loadsOf(replica)}`;
  }

  private toldIn(load: string, ofPrograms: boolean): Reached {
    return this.byLoad.get(`${load} ${ofPrograms}`) ?? NOTHING;
  }

  private note(load: string, { revision, compactRevision }: Reached, ofPrograms: boolean): void {
    for (const each of [true, false]) {
      const before = this.toldIn(load, each);
      // The keys of programs may be compacted further than others, and never less far.
      const isKnown = each || !ofPrograms;
      this.byLoad.set(`${load} ${each}`, {
        revision: Math.max(before.revision, revision),
        compactRevision: Math.max(before.compactRevision, isKnown ? compactRevision : 0),
      });
    }
  }

  private isDue({ timeoutMs }: Request, askedMs: number): boolean {
    const { fastest, tickMs } = this.surroundings;
    return (this.surroundings.nowMs() - askedMs) * fastest + 2 * tickMs >= timeoutMs;
  }

  private reachedBy(request: Request, response: Response): Reached {
    if (response.type === 'result')
      return request.type === 'mutate'
        ? (this.states.reachedWith(request.command, response.result) ?? NOTHING)
        : NOTHING;
    if (response.type === 'error') return reachedByRefusal(request, response);
    return {
      revision: 'revision' in response ? response.revision : 0,
      compactRevision: 'compactRevision' in response ? response.compactRevision : 0,
    };
  }
}

/** Does a read or a watch ask for keys of programs, perhaps among others? */
function asksForPrograms(request: Request | WatchRequest): boolean {
  const range = keysAsked(request);
  return range !== null && holdsPrograms(range);
}

/**
 * Reads from the text of a refusal how far the state is. The text names the revision that was asked for, and
 * the one at which the state is, or the oldest that can be read.
 */
function reachedByRefusal(
  request: Request,
  { code, message }: Extract<Response, { type: 'error' }>,
): Reached {
  if (code !== 'KVD_COMPACTED' && code !== 'KVD_FUTURE_REVISION') return NOTHING;
  const asked = revisionAsked(request);
  const [named = 0] = (message.match(/\d+/g) ?? []).map(Number).filter((number) => number !== asked);
  if (code === 'KVD_FUTURE_REVISION') return { revision: named, compactRevision: 0 };
  // What the compact revision did is gone, and what the keys held after it is not.
  const compactRevision = request.type === 'history' ? Math.max(0, named - 1) : named;
  return { revision: compactRevision, compactRevision };
}

/**
 * Below `position` the replica may only repeat where the watch was: in its request, or in a state that was
 * replaced since.
 */
function reachedByWatch(message: WatchMessage, position: number): Reached {
  if (message.type === 'ended')
    return {
      revision: 0,
      compactRevision: message.code === 'KVD_COMPACTED' ? message.resumeRevision - 1 : 0,
    };
  const isRepeated = message.type !== 'events' && message.revision < position;
  return { revision: isRepeated ? 0 : message.revision, compactRevision: 0 };
}

function judgeAnswer(
  { replicaId }: Identity,
  request: Request,
  response: Response,
  { revision, compactRevision }: Reached,
): void {
  if (request.type === 'mutate') return;
  const asked = revisionAsked(request);
  const wrong = (what: string): Error => {
    const how = 'consistency' in request ? `${request.consistency} ` : '';
    return safety('older', `replica ${replicaId} answered a ${how}${request.type} ${what}`);
  };
  if (response.type === 'error') {
    if (response.code === 'KVD_FUTURE_REVISION' && asked <= revision)
      throw wrong(`that revision ${asked} is in the future; it told of ${revision} before`);
    return;
  }
  if ('compactRevision' in response && response.compactRevision < compactRevision)
    throw wrong(`that ${response.compactRevision} is compacted; it said so of ${compactRevision} before`);
  const oldest = request.type === 'history' ? compactRevision + 1 : compactRevision;
  if (asked > 0 && asked < oldest)
    throw wrong(`as of revision ${asked}; it said before that ${compactRevision} is compacted`);
  const isOfPresent = asked === 0 || request.type === 'history';
  if (isOfPresent && 'revision' in response && response.revision < revision)
    throw wrong(`as of revision ${response.revision}; it told of ${revision} before`);
}

function judgeBegin(
  { replicaId }: Identity,
  fromRevision: number,
  begin: number,
  { revision, compactRevision }: Reached,
): void {
  const wrong = (what: string): Error =>
    safety('older', `replica ${replicaId} began a watch after revision ${begin}; ${what}`);
  if (begin < compactRevision) throw wrong(`it said before that ${compactRevision} is compacted`);
  if (fromRevision === 0 && begin < revision) throw wrong(`it told of ${revision} before`);
}
