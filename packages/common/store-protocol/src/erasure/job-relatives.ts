/**
 * Finds what must be erased together with a job, by reading keys and their history (SYSTEM-KEYS.md). The state machine
 * follows the links in the current keys. The links of a deleted job or a retried child are only in the history, which apply
 * cannot read, so the client or the HTTP route erases those relatives first.
 *
 * Rule: a relative is listed after its own descendants.
 * Why: erasing a job hides its links. In this order, a call that is interrupted finds the rest when it is repeated.
 */
import { decodeAs, encodeAs, KvdError } from '@kvd/protocol';
import type { Entry } from '../commands/commands.js';
import { parseRecordJson } from '../json/json-scan.js';
import { KEY_BYTES_MAX } from '../limits.js';
import type { KeyRange } from '../operations/arguments.js';
import { prefixEnd, rangeOfKey } from '../prefix.js';
import { queuePrefix } from '../queue/queues.js';
import { endRevisionOf, waitKey, waitsPrefix, waitWithoutValue } from '../queue/waits.js';
import { erasureTargetCodec } from './erasure-codec.js';
import type { ErasureTarget } from './erasures.js';

export type JobErasureTarget = Extract<ErasureTarget, { readonly type: 'job' }>;

type Version = Pick<Entry, 'value' | 'createRevision' | 'modRevision'> & {
  readonly key: string | Uint8Array;
};

/** Every read of the history has a high fixed cost. After this many jobs of a queue, all its waits are read at once. */
const SINGLE_READS_MAX = 16;

export interface VersionReader {
  /** Unlike a scan, this does not have to pass over the deleted keys that follow, such as those of thousands of children. */
  get(key: Uint8Array): Promise<Version | undefined>;
  current(range: KeyRange): AsyncIterable<Version>;
  /** The versions that were overwritten or deleted, as far as the history has them. */
  former(range: KeyRange): AsyncIterable<Version>;
  /** The revision up to which the history is compacted. The token may read `range`. */
  compactRevision(range: KeyRange): Promise<number>;
}

export interface JobRelative {
  /** A descendant, or a key in which an ancestor may have the job's result or error. */
  readonly target: ErasureTarget;
  /** Whether a current key links it to its parent, so that the state machine erases it with that parent. */
  readonly isLinked: boolean;
  /** The revision of the last wait that shows the relationship. */
  readonly revision: number;
}

export interface JobRelatives {
  readonly relatives: readonly JobRelative[];
  /** True if the job may have had further children. */
  readonly isPartial: boolean;
}

export async function findJobRelatives(reader: VersionReader, root: JobErasureTarget): Promise<JobRelatives> {
  const quotes = await quotesOfError(reader, root);
  const relatives = [...(await copiesOfResult(reader, root)), ...quotes];
  let hasUncertainChild = false;
  const linksOf = linkFinder(reader);
  // A Map's iterator also visits the entries that are added meanwhile.
  const family = new Map([[nameOf(root), root]]);
  for (const parent of family.values()) {
    for (const link of await linksOf(parent)) {
      if (family.has(nameOf(link.child))) continue;
      const relation = await relationOf(reader, parent, link);
      hasUncertainChild ||= relation === 'uncertain';
      if (relation === 'uncertain' || relation === 'unrelated') continue;
      family.set(nameOf(link.child), link.child);
      const isLinked = link.isCurrent && relation === 'child';
      relatives.push({ target: link.child, isLinked, revision: link.revision });
    }
  }
  // Links may be in the compacted history. The age of the job proves nothing, because an earlier one may have had its id.
  const isPartial = hasUncertainChild || (await reader.compactRevision(rangeOfKey(keyOf(root, 'job')))) > 0;
  return { relatives: relatives.reverse(), isPartial };
}

/** Returns the job that a stored record names, or null if no job can have that queue and id. */
export function jobTargetOf(record: unknown): JobErasureTarget | null {
  const { queue, id } = (record ?? {}) as { readonly queue?: unknown; readonly id?: unknown };
  if (typeof queue !== 'string' || typeof id !== 'string' || id === '') return null;
  try {
    const bytes = encodeAs<ErasureTarget>(erasureTargetCodec, { type: 'job', queue, id });
    return decodeAs(erasureTargetCodec, bytes, 'job') as JobErasureTarget;
  } catch (error) {
    if (error instanceof KvdError) return null;
    throw error;
  }
}

interface Link {
  readonly child: JobErasureTarget;
  readonly revision: number;
  readonly isCurrent: boolean;
}

/** The latest wait for each child, by the prefix of the parent's waits and then by the child's name. */
type LinksByParent = Map<string, Map<string, Link>>;

function linkFinder(reader: VersionReader): (parent: JobErasureTarget) => Promise<Iterable<Link>> {
  const readCounts = new Map<string, number>();
  const wholeQueues = new Map<string, LinksByParent>();
  return async ({ queue, id }) => {
    const count = readCounts.get(queue) ?? 0;
    readCounts.set(queue, count + 1);
    if (count === SINGLE_READS_MAX)
      wholeQueues.set(queue, await readLinks(reader, `${queuePrefix(queue)}wait/`));
    const prefix = queuePrefix(queue) + waitsPrefix(id);
    const links = wholeQueues.get(queue) ?? (await readLinks(reader, prefix));
    return links.get(prefix)?.values() ?? [];
  };
}

async function readLinks(reader: VersionReader, prefix: string): Promise<LinksByParent> {
  const from = Buffer.from(prefix);
  const byParent: LinksByParent = new Map();
  // The current keys are read first, so that a wait that is deleted in between is not missed.
  for (const source of ['current', 'former'] as const) {
    for await (const wait of reader[source]({ from, to: prefixEnd(from) })) {
      const child = childOf(wait);
      if (child === null) continue;
      const key = typeof wait.key === 'string' ? wait.key : Buffer.from(wait.key).toString();
      const parent = /^kvd\/queue\/[^/]+\/wait\/[^/]+\//.exec(key)?.[0] ?? '';
      const links = byParent.get(parent) ?? new Map<string, Link>();
      byParent.set(parent, links);
      const revision = endRevisionOf(waitWithoutValue(wait.value), wait.modRevision);
      const known = links.get(nameOf(child))?.revision ?? 0;
      // A moved wait has the same revision as its former version.
      if (revision > known || (revision === known && source === 'current'))
        links.set(nameOf(child), { child, revision, isCurrent: source === 'current' });
    }
  }
  return byParent;
}

/**
 * What the job with the child's id is to the parent (rule K4):
 * - `child`: a current wait would lead the state machine to it.
 * - `former child`: it has been retried since the wait ended, but the history shows that it is the same job.
 * - `uncertain`: its key is older than the end of the wait, but the history does not show that it has named this parent.
 */
async function relationOf(
  reader: VersionReader,
  parent: JobErasureTarget,
  { child, revision }: Link,
): Promise<'child' | 'former child' | 'uncertain' | 'unrelated'> {
  const half = await reader.get(keyOf(child, 'parent'));
  const named = half === undefined ? null : jobTargetOf(parseRecordJson(Buffer.from(half.value).toString()));
  if (named !== null && nameOf(named) === nameOf(parent)) return 'child';
  const record = await reader.get(keyOf(child, 'job'));
  if (record === undefined) return named === null ? 'child' : 'unrelated';
  if (record.createRevision > revision) return 'unrelated';
  if (named !== null) return 'uncertain';
  const end = (await reader.get(keyOf(child, 'done'))) ?? (await reader.get(keyOf(child, 'failed')));
  if (end !== undefined && record.modRevision <= revision) return 'child';
  // Only adding a job writes its record. A replacement in one transaction keeps the `createRevision`.
  const hasNamedParent = (await parentsOf(reader, child)).some(
    ({ job, sinceRevision }) => nameOf(job) === nameOf(parent) && sinceRevision >= record.modRevision,
  );
  return hasNamedParent ? 'former child' : 'uncertain';
}

/** The parents' waits for this job that the state machine cannot find. */
async function copiesOfResult(reader: VersionReader, child: JobErasureTarget): Promise<JobRelative[]> {
  const parents = await parentsOf(reader, child);
  const copies: JobRelative[] = [];
  for (const text of new Set(
    parents.map(({ job, name }) => queuePrefix(job.queue) + waitKey(job.id, name)),
  )) {
    const key = Buffer.from(text);
    if (key.length > KEY_BYTES_MAX) continue;
    const current = await reader.get(key);
    // A wait names its child, unless a result of the maximum size has displaced `sinceMs` and `child`.
    if (current !== undefined && waitWithoutValue(current.value)['sinceMs'] !== undefined) continue;
    const wait = (await all(reader.former(rangeOfKey(key)))).findLast((version) => {
      const named = childOf(version);
      return named !== null && nameOf(named) === nameOf(child);
    });
    if (wait !== undefined)
      copies.push({ target: { type: 'key', key }, isLinked: false, revision: wait.modRevision });
  }
  return copies;
}

/**
 * A parent that has received a failure may have failed with it, and passed it on to its own parent. Its error is erased whatever it says,
 * because a handler can reword an error.
 */
async function quotesOfError(reader: VersionReader, root: JobErasureTarget): Promise<JobRelative[]> {
  const quotes: JobRelative[] = [];
  const versionsOf = (key: Uint8Array): Promise<Version[]> =>
    all(reader.former(rangeOfKey(key)), reader.current(rangeOfKey(key)));
  const quote = (key: Uint8Array, { modRevision }: Version): JobRelative => ({
    target: { type: 'key', key },
    isLinked: false,
    revision: modRevision,
  });
  // A Map's iterator also visits the entries that are added meanwhile.
  const failed = new Map([[nameOf(root), root]]);
  for (const job of failed.values()) {
    const parents = await parentsOf(reader, job);
    const waits = new Map(
      parents.map((each) => [queuePrefix(each.job.queue) + waitKey(each.job.id, each.name), each.job]),
    );
    for (const [text, parent] of waits) {
      const key = Buffer.from(text);
      if (key.length > KEY_BYTES_MAX) continue;
      const versions = await versionsOf(key);
      const failure = versions.findLast((wait) => isFailureOf(wait, job));
      if (failure === undefined) continue;
      // The state machine finds the root's current failure. Another outcome must stay, because the parent may have to replay it.
      const current = await reader.get(key);
      const isOver = current !== undefined && waitWithoutValue(current.value)['endMs'] !== undefined;
      if (!isOver || (job !== root && isFailureOf(current, job))) quotes.push(quote(key, failure));
      if (failed.has(nameOf(parent))) continue;
      failed.set(nameOf(parent), parent);
      const errors = await versionsOf(keyOf(parent, 'failed'));
      if (errors.length > 0) quotes.push(quote(keyOf(parent, 'failed'), failure));
    }
  }
  return quotes;
}

function isFailureOf(wait: Version, job: JobErasureTarget): boolean {
  const child = childOf(wait);
  return (
    waitWithoutValue(wait.value)['outcome'] === 'failed' && child !== null && nameOf(child) === nameOf(job)
  );
}

interface Parent {
  readonly job: JobErasureTarget;
  /** The name of its wait. */
  readonly name: string;
  readonly sinceRevision: number;
}

/** The jobs that `parent/ID` names or has named. */
async function parentsOf(reader: VersionReader, child: JobErasureTarget): Promise<readonly Parent[]> {
  const range = rangeOfKey(keyOf(child, 'parent'));
  return (await all(reader.current(range), reader.former(range))).flatMap(({ value, modRevision }) => {
    const record = (parseRecordJson(Buffer.from(value).toString()) ?? {}) as { readonly name?: unknown };
    const job = jobTargetOf(record);
    return job !== null && typeof record.name === 'string'
      ? { job, name: record.name, sinceRevision: modRevision }
      : [];
  });
}

function childOf(wait: Version): JobErasureTarget | null {
  const { outcome, child } = waitWithoutValue(wait.value);
  return outcome === 'duplicate' ? null : jobTargetOf(child);
}

function nameOf({ queue, id }: JobErasureTarget): string {
  return `${queue}/${id}`;
}

function keyOf({ queue, id }: JobErasureTarget, kind: string): Uint8Array {
  return Buffer.from(`${queuePrefix(queue)}${kind}/${id}`);
}

async function all(...sources: readonly AsyncIterable<Version>[]): Promise<Version[]> {
  const versions: Version[] = [];
  for (const source of sources) for await (const version of source) versions.push(version);
  return versions;
}
