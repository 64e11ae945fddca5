/**
 * Formats the timeline of a change for `kvctl explain`: when each replica proposed, accepted, persisted and applied it.
 * A change is one command in a slot of the Paxos log, and a slot holds a batch of commands. The input is the response
 * of `GET /v1/slots` for that slot. No I/O.
 */
import type { JsonFields } from '@kvd/store-protocol';
import { printable } from '../io/bytes.js';

type Stage = 'arrived' | 'proposed' | 'accepted' | 'durable' | 'chosen' | 'applied';

/** When a replica reached each stage, in ms since 1970. Null for a stage that it has no record of. */
export interface ReplicaTimes extends Readonly<Record<Stage, number | null>> {
  readonly id: number;
  /** True if the replica did not respond. */
  readonly silent?: boolean;
}

/** One command of the batch. `principal` is its author, and `operation` is the id that its client gave it. */
export interface SlotCommand {
  readonly kind: string;
  readonly principal?: string;
  readonly reason?: string;
  readonly operation?: string;
  /** The keys that it affects: `key`, a range `from` and `to`, or a list `keys`. A binary key is in `keyBase64` etc. */
  readonly [field: string]: unknown;
}

export interface SlotReport {
  /** The slot, or null if no replica has a record of it any more. */
  readonly slot: number | null;
  /** Written ROUND.REPLICA: 3.2 is round 3, led by replica 2. */
  readonly ballot: string | null;
  /** What the slot holds. Null if the responding replica does not have the slot in its log. */
  readonly value: 'batch' | 'configuration' | 'noop' | null;
  readonly time?: string;
  readonly commands: readonly SlotCommand[];
  readonly bytes: number | null;
  readonly revision: number | null;
  readonly replicas: readonly ReplicaTimes[];
}

interface TimelineEvent {
  readonly atMs: number;
  readonly text: string;
}

/** @param requested the change that the user asked about, if it was one of several in the slot */
export function timelineText(report: SlotReport, requested: SlotCommand | null): string {
  const { slot, revision, time, replicas } = report;
  const number = revision === null ? '' : `, revision ${revision}`;
  const summary = `${requested === null ? contentOf(report) : changeText(requested)}${number}`;
  if (slot === null) {
    return [
      `${summary}, at ${time ?? 'an unknown time'}.`,
      'Its timeline is no longer available: each replica keeps only its latest slots, until it is restarted.',
    ].join('\n');
  }
  const events = timelineEventsOf(report);
  const [first] = events;
  const lines = events.map(({ atMs, text }, index) => `${clockText(atMs, index, first)}  ${text}`);
  if (first === undefined) {
    const leader = report.ballot?.split('.')[1];
    const leaderText =
      leader === undefined || time === undefined
        ? ''
        : ` Replica ${leader} was the leader, and proposed it at ${time}.`;
    lines.push(`No replica has a timeline for it.${leaderText}`);
  }
  return [`${summary}, in slot ${slot} of the log.`, ...lines, ...replicas.flatMap(missingStagesOf)].join(
    '\n',
  );
}

function contentOf({ value, commands }: SlotReport): string {
  switch (value) {
    case 'noop':
      return 'A no-op: a new leader filled a gap';
    case 'configuration':
      return 'A membership change';
    case null:
      return 'A value that is not, or no longer, in the log of this replica';
    case 'batch':
      return commands.length === 1 ? changeText(commands[0] ?? { kind: 'nothing' }) : batchText(commands);
  }
}

/** Lists the commands. The caller continues the final word "All", as in "All, revision 7, in slot 5 of the log." */
function batchText(commands: readonly SlotCommand[]): string {
  return `${commands.length} changes:\n${commands.map((command) => `  ${changeText(command)}\n`).join('')}All`;
}

export function changeText(change: SlotCommand): string {
  const { kind, principal, reason, operation } = change;
  const keys = Array.isArray(change.keys) ? change.keys.map(keyOf).join(', ') : keyOf(change);
  const by = principal === undefined ? '' : ` by ${sanitize(principal)}`;
  const reasonText = reason === undefined ? '' : ` (${sanitize(reason)})`;
  const id = operation === undefined ? '' : `, operation ${operation}`;
  return `${kind}${keys === '' ? '' : ` ${keys}`}${by}${reasonText}${id}`;
}

/** The text of a key, or of the range from one key to another. */
function keyOf(fields: JsonFields): string {
  const read = (name: string): string | null => {
    const [text, base64] = [fields[name], fields[`${name}Base64`]];
    if (typeof text === 'string') return sanitize(text);
    return typeof base64 === 'string' ? `base64:${base64}` : null;
  };
  const [from, to] = [read('from'), read('to')];
  return read('key') ?? (from === null ? '' : `${from} to ${to || 'the end'}`);
}

/** These strings come from untrusted clients. Control characters must not reach the terminal. */
const sanitize = (text: string): string => printable(Buffer.from(text));

function timelineEventsOf({ replicas, ballot, commands }: SlotReport): TimelineEvent[] {
  const subject = commands.length > 1 ? 'the first of its batch' : 'it';
  const texts: Readonly<Record<Stage, (id: number) => string>> = {
    arrived: (id) => `${subject} arrived at replica ${id}, the leader`,
    proposed: (id) => `replica ${id} proposed it to all${ballot === null ? '' : `, at ballot ${ballot}`}`,
    accepted: (id) => `replica ${id} accepted it`,
    durable: (id) => `replica ${id} wrote it to disk`,
    chosen: (id) => `replica ${id} learned that a majority has it: it is chosen`,
    applied: (id) => `replica ${id} applied it`,
  };
  const stages = Object.keys(texts) as Stage[];
  return replicas
    .flatMap((replica) =>
      stages.flatMap((stage) => {
        const atMs = replica[stage];
        return atMs === null ? [] : [{ atMs, text: texts[stage](replica.id) }];
      }),
    )
    .sort((a, b) => a.atMs - b.atMs);
}

/** Formats the first event as a time of day, and later ones as an offset from it. */
function clockText(atMs: number, index: number, first: TimelineEvent | undefined): string {
  if (index === 0 || first === undefined) return new Date(atMs).toISOString().slice(11, 23);
  return `+${(atMs - first.atMs).toFixed(1)} ms`.padStart(12);
}

/** Returns a sentence that says how far a replica has got with the slot, or nothing if it has applied the slot. */
function missingStagesOf({ id, silent, accepted, durable, chosen, applied }: ReplicaTimes): string[] {
  if (silent === true) return [`Replica ${id} does not respond.`];
  if (applied !== null) return [];
  if (chosen !== null) return [`Replica ${id} has not applied it, or keeps no state.`];
  if (durable !== null) return [`Replica ${id} has it on disk, but has not learned that it is chosen.`];
  if (accepted !== null) return [`Replica ${id} is waiting for its disk.`];
  return [`Replica ${id} has no record of it: it did not receive it, or has been restarted since.`];
}
