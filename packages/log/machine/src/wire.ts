/** What this service puts into the log, and what it adds to the protocol between replicas. The numbers never change. */
import { decodeBatch, PeerCodec } from '@kvd/log-core';
import {
  bin,
  bool,
  type Codec,
  codec,
  decodeAs,
  type Decoded,
  errorFields,
  IDEMPOTENCY_KEY_BYTES_MAX,
  identifier,
  isMutateRequest,
  list,
  MEMBERS_MAX,
  membersReportCodec,
  membersRequestCodec,
  type MsgpackWriter,
  type OneOf,
  record,
  REQUEST_BYTES_MAX,
  str,
  timeoutCodec as timeoutMs,
  uint,
  Union,
  VALUE_BYTES_MAX,
} from '@kvd/protocol';
import { eventChunkCodec, OUTCOME_BYTES_MAX, sessionFields } from '@kvd/protocol/machine';
import type { Value } from '@kvd/paxos';
import { pageCodec } from './command-index/index-records.js';
import type { RecordedMigrations } from './driver/migrations.js';
import { runsCodec } from './outcomes/outcome-runs.js';

export const GROUP_COMMANDS_MAX = 512;
const MIGRATIONS_MAX = 65_536;
export const SNAPSHOT_BLOCK_BYTES_MAX = 2 * 1024 * 1024;

/** An application's command. */
export interface EncodedCommand {
  /** Its idempotency key, or ''. */
  readonly id: string;
  readonly bytes: Uint8Array;
}

const id = str('id', IDEMPOTENCY_KEY_BYTES_MAX);
const version = uint('version');
const migrations = list('migrations', MIGRATIONS_MAX, version);

/** How a command without an id begins: an array of two, and the empty string. */
const WITHOUT_ID = Uint8Array.of(0x92, 0xa0);

/** Writes a command up to its bytes, of which the caller then writes `length`. */
export function writeCommandHeader(out: MsgpackWriter, commandId: string, length: number): void {
  if (commandId === '') out.raw(WITHOUT_ID);
  else {
    out.array(2);
    id.write(out, commandId);
  }
  out.binHeader(length);
}

/** Handwritten for speed. */
export const commandCodec: Codec<EncodedCommand> = codec(
  (out, value) => {
    writeCommandHeader(out, value.id, value.bytes.length);
    out.raw(value.bytes);
  },
  (reader) => {
    const hasId = !reader.skipIfNext(WITHOUT_ID);
    if (hasId) reader.expectArray(2, 'command');
    return { id: hasId ? id.read(reader) : '', bytes: reader.readBin('command', VALUE_BYTES_MAX) };
  },
);

const groupHeader = {
  session: identifier('session'),
  sequence: uint('sequence'),
  /** The group of the same session that must be applied first, or 0. */
  after: uint('previous sequence'),
};
const commands = list('commands', GROUP_COMMANDS_MAX, commandCodec);
const seenMs = uint('cluster time');

/** A checksum of a caller's name or address, by which the sessions of clients are counted. */
export const ownerCodec = str('owner', 8);

const ENTRIES = {
  /** A group without `seenMs`, as in the logs of release 0.7.0. Only a timer's command is still written so, because it is never resent. */
  group: [1, { ...groupHeader, commands }],
  /** The two steps of a change of version (version-manager.ts). */
  'prepare-version': [2, { version }],
  'set-version': [3, { version, preparedSlot: uint('slot') }],
  /**
   * Commands that one process has submitted together. To the log, they are one command (sessions.ts). They were not
   * applied before the cluster time `seenMs`.
   */
  'stamped-group': [4, { ...groupHeader, commands, seenMs }],
  'set-id-retention': [5, { retentionMs: uint('retention') }],
  /** A restore or a recovery writes it, alone in its slot (index-jumps.ts). */
  'skip-indexes': [6, { nextIndex: uint('index') }],
  /** Outcomes that an archive has missed (archive-records.ts). It changes no state. */
  'late-outcomes': [7, { outcomes: runsCodec }],
  /** Like `set-version`, with at least one migration. */
  'migrate-to-version': [8, { version, preparedSlot: uint('slot') }],
  /** Like `set-version`, with the versions whose migrations run. Requires the capability `listed-migrations`. */
  'begin-version': [9, { version, preparedSlot: uint('slot'), migrations }],
  /** A chunk of the leader's outbox (published-events.ts). Requires the capability `events`. */
  events: [13, { after: uint('index'), lastIndex: uint('index'), chunk: eventChunkCodec }],
  /** The founders whose initial state is the cluster's (founding.ts). Requires the capability `one-initial-state`. */
  'initial-state': [12, { founders: list('founders', MEMBERS_MAX, uint('replica id')) }],
  /** The sessions of remote clients (client-sessions.ts). */
  'open-client': [16, { key: sessionFields.key, owner: ownerCodec }],
  'client-group': [
    17,
    {
      ...sessionFields,
      /** The call that must be applied first, or 0. */
      after: uint('previous sequence'),
      /** The results up to this call are no longer needed. */
      acknowledged: uint('acknowledged sequence'),
      /** No other call up to this one may be applied afterward. */
      through: uint('last sequence'),
      /** The number of each command, in ascending order. */
      sequences: list('sequences', GROUP_COMMANDS_MAX, uint('sequence')),
      commands,
    },
  ],
  'close-client': [18, sessionFields],
} as const;

export type Entry = OneOf<typeof ENTRIES>;
export type Group = OneOf<typeof ENTRIES, 'group' | 'stamped-group'>;
export type VersionChange = OneOf<typeof ENTRIES, 'set-version' | 'migrate-to-version' | 'begin-version'>;
export type ClientGroup = OneOf<typeof ENTRIES, 'client-group'>;
export const entryCodec = new Union<Entry>('entry', ENTRIES);

/** Tells an encoded entry's type without decoding it. The type's number follows the header of a short array. */
export const isEventsEntry = (bytes: Uint8Array): boolean => bytes[1] === ENTRIES.events[0];

/** The entries of a slot. Only a batch has any. */
export const entriesInSlot = (value: Value): readonly Entry[] =>
  value.type === 'batch'
    ? decodeBatch(value.bytes).commands.map((bytes) => decodeAs(entryCodec, bytes, 'entry'))
    : [];

/** A list of commands that were encoded when they were submitted. */
const encodedCommands: Codec<{ readonly count: number; readonly bytes: Uint8Array }> = codec(
  (out, { count, bytes }) => {
    out.array(count);
    out.raw(bytes);
  },
  (reader) => {
    const count = reader.readArrayHeader(GROUP_COMMANDS_MAX, 'commands');
    return { count, bytes: reader.takeValues(count, 'commands') };
  },
);

const ENCODED_GROUPS = {
  'stamped-group': [ENTRIES['stamped-group'][0], { ...groupHeader, commands: encodedCommands, seenMs }],
} as const;

/** Writes the same bytes as entryCodec. */
export const encodedGroupCodec = new Union<OneOf<typeof ENCODED_GROUPS>>('entry', ENCODED_GROUPS);

const REQUESTS = {
  /** `command` is an Entry. */
  mutate: [1, { timeoutMs, command: bin('entry', REQUEST_BYTES_MAX) }],
  'read-index': [2, { timeoutMs }],
  members: [3, membersRequestCodec],
} as const;

const RESPONSES = {
  /** True if the entry has taken effect, in this attempt or an earlier one. */
  result: [1, { result: bool('applied') }],
  'read-index': [2, { slot: uint('slot') }],
  members: [3, { report: membersReportCodec }],
  error: [4, errorFields],
} as const;

const versionReport = {
  /** The newest version that the sender's program has. */
  version,
  /** The slot of the sender's latest snapshot. */
  snapshotSlot: uint('slot'),
  /** True if the sender has caught up, and its last attempt to write a snapshot did not fail. */
  canSnapshot: bool('can snapshot'),
};

export const INDEX_PAGES_MAX = 32;
const slotRange = { previousSlot: uint('slot'), slot: uint('slot') };
const indexPages = list(
  'pages',
  INDEX_PAGES_MAX,
  record('page', { slots: pageCodec, commandBytes: uint('bytes') }),
);

const indexRange = { first: uint('index'), end: uint('index') };
/** `isCopy`: the sender's state is a copy of a peer's, which no majority has confirmed. */
const votes = { isCopy: bool('is copy'), votes: runsCodec };

const MESSAGES = {
  'version-report': [64, versionReport],
  /** The same, with the versions whose migrations the sender would run. Requires the capability `listed-migrations`. */
  'program-report': [74, { ...versionReport, migrations }],
  /** Asks for the stored outcome of the command with this id and index (outcome-finder.ts). */
  'outcome-query': [65, { id, index: uint('index') }],
  'outcome-reply': [66, { index: uint('index'), outcome: bin('outcome', OUTCOME_BYTES_MAX) }],
  /** Asks for the records of the command index in these slots (index-repairer.ts). Requires the capability `index-repair`. */
  'index-query': [67, slotRange],
  /** All records of a part of the range after `querySlot`. `slot` is 0 if the sender has none. */
  'index-reply': [68, { querySlot: uint('slot'), ...slotRange, pages: indexPages }],
  /** The sender's latest outcomes (outcome-agreement.ts). */
  votes: [69, votes],
  /** Asks for the outcomes of the commands from `first` to before `end`. */
  'votes-query': [70, indexRange],
  /** All that the sender knows of a first part of that range. */
  'votes-reply': [71, { ...indexRange, ...votes, agreed: runsCodec }],
  /** The sender awaits its repair (divergence-reports.ts). */
  'divergence-report': [72, {}],
  /** Asks the leader for a comparison of states that covers the slot. Requires the capability `requested-comparisons`. */
  'comparison-request': [73, { slot: uint('slot') }],
  /** Asks for the outcome of a client's call (client-submitter.ts). */
  'result-query': [80, { ...sessionFields, sequence: uint('sequence') }],
  /** The outcome is empty if the sender lacks it too. */
  'result-reply': [
    81,
    { ...sessionFields, sequence: uint('sequence'), outcome: bin('outcome', OUTCOME_BYTES_MAX) },
  ],
  /** Only a new member of release 0.11.0 asks this. It gets an empty block, and then fetches a regular snapshot. */
  'initial-snapshot-query': [90, { offset: uint('offset') }],
  'initial-snapshot-block': [
    91,
    { offset: uint('offset'), block: bin('block', SNAPSHOT_BLOCK_BYTES_MAX), isAgreed: bool('is agreed') },
  ],
  /** The leader asks about the initial state (founding.ts). Both require the capability `one-initial-state`. */
  'founding-query': [92, {}],
  /** The sender has the cluster's state, or is a founder and describes its own, or has none. */
  'founding-reply': [
    93,
    {
      hasState: bool('has state'),
      isFounder: bool('is founder'),
      checksum: uint('checksum'),
      hash: str('hash', 16),
      bytes: uint('bytes'),
    },
  ],
} as const;

export type Request = OneOf<typeof REQUESTS>;
export type Response = OneOf<typeof RESPONSES>;
export type VersionReport = Decoded<typeof versionReport> & { readonly migrations?: readonly number[] };
export type Message<Type extends keyof typeof MESSAGES = keyof typeof MESSAGES> = OneOf<
  typeof MESSAGES,
  Type
>;

export const machinePeerCodec = new PeerCodec<Request, Response, Message>(
  {
    requestCodec: new Union<Request>('request', REQUESTS),
    responseCodec: new Union<Response>('response', RESPONSES),
    requestBytesHint: (request) => (isMutateRequest(request) ? request.command.length : 0),
    responseBytesHint: () => 0,
  },
  MESSAGES,
);

export function migrationsIn(entry: VersionChange): RecordedMigrations {
  if (entry.type === 'begin-version') return entry.migrations;
  return entry.type === 'migrate-to-version' ? 'at-least-one' : 'unknown';
}
