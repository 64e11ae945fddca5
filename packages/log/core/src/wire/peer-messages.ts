/**
 * The messages between replicas, and their encoding. The Paxos messages are documented in @kvd/paxos. The others, for
 * snapshots and membership, are documented here, and those for request forwarding in forward-messages.ts.
 *
 * The first WebSocket frame in each direction is one peer-hello. Every later frame is a concatenation of messages, each
 * a MessagePack array `[type number, writeNumber, fields…]`. `writeNumber` is the sequence number of the sender's last
 * synced log write. If it ever decreases, the sender's disk was rolled back to an older copy, and its votes must not
 * count (safety rule S5 of PROTOCOL.md). Other rules are cited likewise: S… from PROTOCOL.md, and W… from
 * MEMBERSHIP.md. The W rules concern witnesses, which are members that vote but store no data.
 *
 * Type numbers never change. Anything that does not match these tables is rejected with KVD_BAD_FRAME, and the
 * link is closed.
 */
import type {
  Accept,
  ChosenEntry,
  ClusterId,
  Digest,
  EagerAnswer,
  Heartbeat,
  HeartbeatAnswer,
  Identity,
  Incarnation,
  Message,
  ReplicaId,
  Slot,
} from '@kvd/paxos';
import {
  ADDRESS_BYTES_MAX,
  ALPHA_MAX,
  bin,
  bool,
  type Codec,
  codec,
  INITIAL_CLUSTER_BYTES_MAX,
  ID,
  ID_OR_NONE,
  list,
  MsgpackReader,
  MsgpackWriter,
  type OneOf,
  optional,
  packed,
  packedVariant,
  PAGE_ENTRIES_MAX,
  readHello,
  record,
  REPLICA_ID_MAX,
  SITE_BYTES_MAX,
  MEMBERS_MAX,
  SNAPSHOT_RECORDS_BYTES_MAX,
  str,
  UINT,
  uint,
  HOST_MESSAGE_BYTES_MAX,
  type LogRequest,
  type LogResponse,
  type Variants,
} from '@kvd/protocol';
import { ballotCodec, configurationsCodec, slotEntryCodec, valueCodec } from './log-codec.js';
import type { ForwardMessage } from './forward-messages.js';

/**
 * The handshake: the first frame of a connection between replicas, in both directions. If the two are incompatible, the
 * connection is closed.
 */
export interface PeerHello {
  readonly type: 'peer-hello';
  readonly protocolVersion: number;
  /** Empty until the sender knows the cluster's initial configuration. An empty id matches any cluster. */
  readonly clusterId: ClusterId;
  readonly replicaId: ReplicaId;
  /** The identity of the sender's data directory, which changes when the disk is lost. */
  readonly incarnation: Incarnation;
  /** HOST:PORT where the sender listens. */
  readonly address: string;
  /**
   * The initial cluster (etcd: --initial-cluster): `ID=HOST:PORT,…` sorted by id, or '' if unknown. A peer that was
   * bootstrapped with other members is refused.
   */
  readonly founding: string;
}

/** The HTTP header with the cluster version that the sender supports, in the upgrade request and in its response. */
export const CLUSTER_VERSION_HEADER = 'kvd-level';
/** `1` in the upgrade request of a replica that was started with --hold-upgrade. */
export const HOLD_UPGRADE_HEADER = 'kvd-hold-upgrade';
/** The id of the replica that the sender expects at this address. */
export const DIALED_HEADER = 'kvd-dialled';

/**
 * A replica's progress and health. Replicas send it to the leader, or to all peers when they know no leader; the leader
 * sends its own to all (MEMBERSHIP.md).
 */
export interface ProgressReport {
  readonly type: 'report';
  /** The sender has every chosen value through this slot on disk, either in its log or applied to its state. A learner has also applied them. */
  readonly durableThrough: Slot;
  /**
   * The log truncation limit: all voters other than witnesses have everything through this slot on disk. In a cluster
   * with a witness, no replica may truncate its log beyond it (rule W1). 0 unless the sender is a leader that has
   * learned everything chosen under older ballots.
   */
  readonly heldThrough: Slot;
  /** The configuration index of `heldThrough`: the slot of the latest membership whose voters it takes into account. */
  readonly heldSlot: Slot;
  /**
   * The disk latency: how many ms a synced write currently takes, including its waiting time. Null if the log accepts
   * no writes, so the replica cannot vote.
   */
  readonly slowMs: number | null;
  /** The replica keeps no state, so it can only be a witness. */
  readonly witness: boolean;
  /** The sender's connected peers. */
  readonly hears: readonly Identity[];
}

/** The type number of a peer-hello. */
const HELLO_TYPE = 0;
/** A later version may add fields to its hello. */
const HELLO_FIELDS_MAX = 15;
const DIGEST_HASH_BYTES_MAX = 64;
const TOPIC_BYTES_MAX = 64;
/** The text limit to pass to `packed()` for fields that contain no text. */
const NO_TEXT_BYTES = 0;
/**
 * The most slots that one `accepted` message may acknowledge. Alpha is Multi-Paxos's pipeline window: a configuration
 * takes effect alpha slots after it is chosen, which bounds the slots in flight. ALPHA_MAX is its upper limit.
 */
const ACCEPTED_SLOTS_MAX = ALPHA_MAX;

/** A ping has measurements for all members, and for as many non-members. */
export const PING_ROUND_TRIPS_MAX = 2 * MEMBERS_MAX;

// Infrequent messages are declared with `packed()` or `packedVariant()`, which use @msgpack/msgpack and take a pattern:
// an object that gives the type of each field. `UINT` is any safe unsigned integer, another number is the maximum
// allowed, `ID` is a 16-byte identifier, and `[item]` is a list.
const ANY_BOOLEAN = true;
const ANY_TEXT = '';
/** The pattern of a ballot. */
const BALLOT = { counter: UINT, replicaId: REPLICA_ID_MAX, incarnation: ID };
// The codecs of single fields. Each is named like its field, so that the tables below can use shorthand properties.
const ballot = ballotCodec;
const slot = uint('slot');
const round = uint('round');
const chosenThrough = uint('chosen through');
/**
 * The topic of a host message ('owner-message' below). Nothing is truncated: `truncatedStr()` is used because it writes
 * the shortest string header, as other MessagePack encoders do.
 */
const topic: Codec<string> = codec(
  (out, text) => out.truncatedStr(text, Buffer.byteLength(text)),
  (reader) => reader.readStr('topic', TOPIC_BYTES_MAX),
);
const snapshotId = uint('snapshot id');
const sequence = uint('sequence');
const digestSlot = uint('digest slot');
const digestHash = str('digest', DIGEST_HASH_BYTES_MAX);
/** A slot and the hash of the state after it. The last argument of `codec()` is the number of values that it writes. */
const digest: Codec<Digest> = codec(
  (out, { slot: hashedSlot, hash }) => {
    out.uint(hashedSlot);
    digestHash.write(out, hash);
  },
  (reader) => ({ slot: digestSlot.read(reader), hash: digestHash.read(reader) }),
  2,
);
const chosenEntry: Codec<ChosenEntry> = record('chosen entry', { slot, value: valueCodec });

/** The value of `slowMs` which means that the log accepts no writes. */
const NOT_WRITABLE_MS = 2 ** 32 - 1;

const reportFields = packed<Omit<ProgressReport, 'type' | 'slowMs'> & { readonly slowMs: number }>(
  'report',
  NO_TEXT_BYTES,
  {
    durableThrough: UINT,
    heldThrough: UINT,
    heldSlot: UINT,
    slowMs: UINT,
    witness: ANY_BOOLEAN,
    hears: [{ replicaId: REPLICA_ID_MAX, incarnation: ID }],
  },
);
const report: Codec<ProgressReport> = codec(
  (out, value) => reportFields.write(out, { ...value, slowMs: value.slowMs ?? NOT_WRITABLE_MS }),
  (reader) => {
    const value = reportFields.read(reader);
    return { type: 'report', ...value, slowMs: value.slowMs === NOT_WRITABLE_MS ? null : value.slowMs };
  },
  reportFields.width,
);

// These make up most of the traffic between leaders and followers, so their codecs are handwritten.

const accept: Codec<Accept> = codec(
  (out, message) => {
    ballot.write(out, message.ballot);
    out.uint(message.slot);
    valueCodec.write(out, message.value);
    out.uint(message.chosenThrough);
  },
  (reader) => ({
    type: 'accept',
    ballot: ballot.read(reader),
    slot: slot.read(reader),
    value: valueCodec.read(reader),
    chosenThrough: chosenThrough.read(reader),
  }),
  // The number of values written.
  4,
);

/** The codec of a heartbeat, or of a response to one. */
function heartbeatCodec<M extends EagerAnswer | Heartbeat | HeartbeatAnswer>(type: M['type']): Codec<M> {
  return codec<M>(
    (out, message) => {
      ballot.write(out, message.ballot);
      out.uint(message.round);
      out.uint(message.chosenThrough);
      digest.write(out, message.digest);
    },
    (reader) =>
      ({
        type,
        ballot: ballot.read(reader),
        round: round.read(reader),
        chosenThrough: chosenThrough.read(reader),
        digest: digest.read(reader),
      }) as M,
    // The number of values written, of which the digest has two.
    5,
  );
}

/**
 * The messages other than those of Paxos, as `name: [type number, fields]`. The TypeScript types are derived from this.
 */
export const REPLICA_MESSAGES = {
  /** Requests a snapshot (`snapshotId` 0, `sequence` 0), or its next chunk. Resent if there is no response. */
  'snapshot-fetch': [
    17,
    packedVariant('snapshot-fetch', {
      snapshotId: UINT,
      sequence: UINT,
      /**
       * Metadata only. Set by a witness, which installs no state: it skips to the slot through which the snapshot's
       * sender has truncated its log, and takes the configurations at that slot (rule W2).
       */
      headOnly: ANY_BOOLEAN,
    }),
  ],
  /** A part of the state after `slot`. Chunks are numbered from 0, and each repeats `slot` and `configurations`. */
  'snapshot-chunk': [
    18,
    {
      snapshotId,
      sequence,
      last: bool('last'),
      slot,
      /** In ascending order. A snapshot must retain every configuration that later slots may need (rule S9). */
      configurations: configurationsCodec,
      /** Records in the state machine's format. At most PAGE_BYTES_MAX, plus one record that exceeds it. */
      records: bin('records', SNAPSHOT_RECORDS_BYTES_MAX),
    },
  ],
  /** "I do not have that snapshot." From the receiver of a snapshot: "Send no more of it." */
  'snapshot-gone': [19, packedVariant('snapshot-gone', { snapshotId: UINT })],
  report: [20, report],
  /**
   * Member removed: tells a replica that it is no longer needed. The configuration chosen in `slot` does not contain
   * it. `incarnation` identifies the removed data directory; a new one under the same id is not affected.
   */
  dismissed: [21, packedVariant('dismissed', { slot: UINT, incarnation: ID })],
  /**
   * A host message, sent with sendToHost(). A host is the code that runs a replica; "owner" in the wire name means the
   * same. Hosts use these messages to report their work to each other, and the protocol does not depend on them.
   */
  'owner-message': [23, { topic, body: bin('body', HOST_MESSAGE_BYTES_MAX) }],
  /** Measures a round trip, and announces the sender's site and measurements (site-tracker.ts). */
  ping: [
    27,
    {
      id: uint('ping id'),
      site: str('site', SITE_BYTES_MAX),
      /** The latency of a synced write on the sender. */
      syncMicroseconds: uint('sync latency'),
      roundTrips: list(
        'round trips',
        PING_ROUND_TRIPS_MAX,
        record('round trip', {
          replicaId: uint('replica id', REPLICA_ID_MAX),
          microseconds: uint('round trip'),
        }),
      ),
    },
  ],
  pong: [28, { id: uint('ping id') }],
  /** Precedes the `take-over` of an operator's `move-leader`, which the leader preference must not undo. */
  'manual-transfer': [29, {}],
  /**
   * Asks the leader for a slot that covers everything acknowledged so far (rule S13). With `isUrgent`, the leader
   * responds as soon as it can, instead of on its next tick.
   */
  'freshness-request': [30, { id: uint('freshness id'), isUrgent: bool('urgent') }],
  'freshness-proof': [31, { id: uint('freshness id'), slot }],
  /**
   * The sender lags behind, and needs the slots after `slot`. It has stored `snapshotBytes` of the snapshot that it is
   * receiving, if any. Once it has caught up, it sends a last report without `isBehind`.
   */
  'catch-up-progress': [34, { slot, snapshotBytes: uint('snapshot bytes'), isBehind: bool('behind') }],
  /** The sender is a voter that could not serve as the leader now (leader-eligibility.ts). */
  'cannot-lead': [35, {}],
  /** Precedes the last chunk of a snapshot on which a majority has agreed (rule S12). */
  'snapshot-agreed': [36, { snapshotId }],
  /** Asks for copies of chosen slots that are damaged in the sender's log. */
  'repair-request': [37, { fromSlot: slot, throughSlot: slot }],
  /** `copies` are all that the sender has intact of these slots, which may be fewer than were requested. */
  'repair-reply': [
    38,
    {
      fromSlot: slot,
      throughSlot: slot,
      copies: list(
        'copies',
        PAGE_ENTRIES_MAX,
        record('copy', { entry: slotEntryCodec, checksum: uint('checksum') }),
      ),
    },
  ],
} as const;

export type PeerMessage<Request extends LogRequest = LogRequest, Response extends LogResponse = LogResponse> =
  Message | OneOf<typeof REPLICA_MESSAGES> | ForwardMessage<Request, Response>;
export type MessageOf<Type extends PeerMessage['type']> = Extract<PeerMessage, { readonly type: Type }>;

export const PAXOS_MESSAGES: Variants<Message> = {
  // Raft: pre-vote.
  probe: [1, packedVariant('probe', { attempt: UINT, ballot: BALLOT })],
  'probe-answer': [
    2,
    packedVariant('probe-answer', { attempt: UINT, granted: ANY_BOOLEAN, promised: BALLOT }),
  ],
  prepare: [3, packedVariant('prepare', { ballot: BALLOT, fromSlot: UINT })],
  promise: [
    4,
    {
      ballot,
      fromSlot: slot,
      throughSlot: optional(slot),
      accepted: list('accepted entries', PAGE_ENTRIES_MAX, slotEntryCodec),
      chosenThrough,
    },
  ],
  accept: [5, accept],
  accepted: [6, { ballot, slots: list('slots', ACCEPTED_SLOTS_MAX, slot) }],
  // Rejects the ballot `refused`, because the sender has promised a higher one.
  nack: [7, packedVariant('nack', { refused: BALLOT, promised: BALLOT })],
  heartbeat: [8, heartbeatCodec('heartbeat')],
  'heartbeat-answer': [9, heartbeatCodec('heartbeat-answer')],
  // Log catch-up: a lagging replica sends `fetch`, and gets the values in `chosen`.
  fetch: [10, packedVariant('fetch', { fromSlot: UINT, throughSlot: UINT })],
  chosen: [11, { entries: list('chosen entries', PAGE_ENTRIES_MAX, chosenEntry), chosenThrough }],
  // Log truncated (etcd: ErrCompacted): the response to a fetch of slots that the sender no longer has.
  // `cutThrough` is the last truncated slot.
  cut: [12, packedVariant('cut', { cutThrough: UINT })],
  // Leadership transfer (Raft: TimeoutNow).
  'take-over': [13, packedVariant('take-over', { ballot: BALLOT })],
  // Tells a replica that its write number has decreased. `heard` is the high-water mark: the higher write number seen
  // before.
  'rolled-back': [14, packedVariant('rolled-back', { heard: UINT, incarnation: ID })],
  // A heartbeat response with a commit notification request: "send a `notice` as soon as the next slot is chosen".
  'eager-answer': [24, heartbeatCodec('eager-answer')],
  // The leader's commit index, sent without waiting for the next heartbeat.
  notice: [25, { ballot, chosenThrough }],
};

/** The fields of a peer-hello after its number and the protocol version. */
const helloFields = packed<Omit<PeerHello, 'type' | 'protocolVersion'>>(
  'peer-hello',
  INITIAL_CLUSTER_BYTES_MAX,
  {
    clusterId: ID_OR_NONE,
    replicaId: REPLICA_ID_MAX,
    incarnation: ID,
    address: ANY_TEXT,
    founding: ANY_TEXT,
  },
);

const writer = new MsgpackWriter();

export function encodePeerHello(hello: PeerHello): Uint8Array {
  writer.begin();
  writer.array(2 + helloFields.width);
  writer.uint(HELLO_TYPE);
  writer.uint(hello.protocolVersion);
  helloFields.write(writer, hello);
  return writer.finish();
}

/** @throws KvdError KVD_BAD_FRAME, KVD_PROTOCOL_VERSION */
export function decodePeerHello(bytes: Uint8Array): PeerHello {
  const reader = new MsgpackReader(bytes);
  const length = reader.readArrayHeader(HELLO_FIELDS_MAX, 'peer-hello');
  const type = reader.readUint('type');
  if (type !== HELLO_TYPE) reader.refuse(`expected a peer-hello, got a message of type ${type}`);
  const received = readHello(reader, length, helloFields, 'peer-hello');
  reader.end('peer-hello');
  if (received.replicaId === 0) reader.refuse('invalid replica id: must be at least 1');
  if (Buffer.byteLength(received.address) > ADDRESS_BYTES_MAX) reader.refuse('the address is too long');
  return { type: 'peer-hello', ...received };
}
