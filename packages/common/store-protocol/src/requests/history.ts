/**
 * The types and binary encoding of change events, as watches and history reads deliver them. The history is the
 * retained record of past revisions: for each revision its events (one per changed key) and a "note", which says who
 * made the change, when and why. In the tables below, `[1, …]` gives a type number on the wire, which never changes.
 */
import {
  bin,
  bool,
  type ClusterMs,
  codec,
  type Codec,
  type Decoded,
  errorCode,
  IDEMPOTENCY_KEY_BYTES_MAX,
  list,
  messageText,
  type OneOf,
  optional,
  PAGE_ENTRIES_MAX,
  record,
  str,
  uint,
  Union,
} from '@kvd/protocol';
import { entryBytesHint, entryCodec } from '../commands/entry-codec.js';
import { KEY_BYTES_MAX, PRINCIPAL_BYTES_MAX, RANGE_END_BYTES_MAX, REASON_BYTES_MAX } from '../limits.js';
import type { Entry, Revision } from '../commands/commands.js';

const OVERHEAD_BYTES = 64;

export const revision: Codec<Revision> = uint('revision');

/** A change of one key. */
export type KvEvent =
  /** `previous` is the key's previous entry. Null if the key was absent, or if it was not requested. */
  | { readonly type: 'put'; readonly entry: Entry; readonly previous: Entry | null }
  | {
      readonly type: 'delete';
      readonly key: Uint8Array;
      readonly modRevision: Revision;
      readonly previous: Entry | null;
    };

const previousEntryCodec = optional(entryCodec);

/** A handwritten codec, for speed: each event is encoded for every watch that gets it. */
const put: Codec<Extract<KvEvent, { readonly type: 'put' }>> = codec(
  (out, kvEvent) => {
    entryCodec.write(out, kvEvent.entry);
    previousEntryCodec.write(out, kvEvent.previous);
  },
  (reader) => ({ type: 'put', entry: entryCodec.read(reader), previous: previousEntryCodec.read(reader) }),
  // The number of fields that the codec writes.
  2,
);

const event = new Union<KvEvent>('event', {
  put: [1, put],
  delete: [
    2,
    { key: bin('key', KEY_BYTES_MAX), modRevision: uint('mod revision'), previous: previousEntryCodec },
  ],
});
const events = list('events', PAGE_ENTRIES_MAX, event);

/** A position in the history: the event at this index (from 0) of a revision. */
export const positionCodec = record('position', { revision, index: uint('index') });
export type HistoryPosition = Decoded<typeof positionCodec>;

const noteFields = {
  /** The leader's wall-clock time, for display only. */
  wallMs: uint('wall-clock time'),
  /** Identifies the write: by the client's session id and its sequence number there, or by an idempotency key. */
  session: uint('session'),
  sequence: uint('sequence'),
  idempotencyKey: bin('idempotency key', IDEMPOTENCY_KEY_BYTES_MAX),
  /** The author. */
  principal: str('principal', PRINCIPAL_BYTES_MAX),
  reason: str('reason', REASON_BYTES_MAX),
};

/**
 * The author, time and reason of a change. All fields but the time are as supplied by the client. Empty or 0 means not
 * given.
 */
export interface RevisionNote extends Decoded<typeof noteFields> {
  /** The time on the cluster's replicated clock. Only replicas see it, in clusters with capability `time-index`. */
  readonly clusterMs?: ClusterMs;
}

export const noteCodec: Codec<RevisionNote> = record('note', noteFields);

/** The changes that a revision made to the requested keys. */
export const revisionCodec = record('revision', { revision, note: noteCodec, events });
export type RevisionEvents = Decoded<typeof revisionCodec>;

/** Requests the changes to the keys k with from <= k < to, starting at a revision. */
export const watchFields = {
  from: bin('from', KEY_BYTES_MAX),
  to: bin('to', RANGE_END_BYTES_MAX),
  /** The first revision to report. 0: the next one. */
  fromRevision: uint('from revision'),
  /** Include the key's previous entry in each event. */
  previous: bool('previous'),
};
export type WatchRequest = Decoded<typeof watchFields>;

/** Messages to a watch. `created` is the first; events and progress follow; `ended` is the last, if there is one. */
const WATCH_MESSAGES = {
  /** All later messages are about revisions above this one. */
  created: [1, { revision }],
  /**
   * Events of the revisions above `previous`, up to `revision`. Here `previous` is a revision, not an entry: the
   * revision of the last event that was sent, or of `created` if there was none. If `more` is true, `revision` is split
   * across messages, and the next message begins with more of its events.
   */
  events: [2, { previous: uint('previous revision'), revision, more: bool('more'), events }],
  /** All events up to `revision` were sent. `behind`: the client reads more slowly than events come. */
  progress: [3, { revision, behind: bool('behind') }],
  /**
   * The watch has ended. A new watch from `resumeRevision` misses nothing that is still retained. After KVD_COMPACTED
   * the events before that are gone: read the current state, and watch from the revision after it.
   */
  ended: [4, { code: errorCode, message: messageText, resumeRevision: uint('revision to resume from') }],
} as const;
export type WatchMessage = OneOf<typeof WATCH_MESSAGES>;
export const watchMessageCodec = new Union<WatchMessage>('watch message', WATCH_MESSAGES);

/** About how many bytes a page of the history takes. */
export function historyBytesHint(revisions: readonly RevisionEvents[]): number {
  let bytes = OVERHEAD_BYTES;
  for (const each of revisions) bytes += eventsBytesHint(each.events) + noteBytes(each.note);
  return bytes;
}

/** About how many bytes a note takes. */
export function noteBytes({ principal, reason, idempotencyKey }: RevisionNote): number {
  // One UTF-16 unit takes at most three bytes of UTF-8.
  return 3 * (principal.length + reason.length) + idempotencyKey.length + 2 * OVERHEAD_BYTES;
}

/** About how many bytes an event takes. */
export function eventBytes(kvEvent: KvEvent): number {
  const previousBytes = kvEvent.previous === null ? 0 : entryBytesHint(kvEvent.previous);
  return (
    previousBytes +
    (kvEvent.type === 'put' ? entryBytesHint(kvEvent.entry) : kvEvent.key.length + OVERHEAD_BYTES)
  );
}

/** About how many bytes a message to a watch takes. */
export function watchMessageBytesHint(message: WatchMessage): number {
  return OVERHEAD_BYTES + (message.type === 'events' ? eventsBytesHint(message.events) : 0);
}

function eventsBytesHint(kvEvents: readonly KvEvent[]): number {
  let bytes = 0;
  for (const kvEvent of kvEvents) bytes += eventBytes(kvEvent);
  return bytes;
}
