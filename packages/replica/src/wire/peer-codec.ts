/**
 * The bytes between replicas. The first ws message either way is one peer-hello; every later one is a
 * concatenation of messages, each one MessagePack array `[number, marker, fields…]`, where `marker` is the
 * sender's last durable marker (S5). Numbers never change. What does not fit the table is refused with
 * KVD_BAD_FRAME, and the link is closed.
 */
import type { Accept, ChosenEntry, Digest, EagerAnswer, Heartbeat, HeartbeatAnswer } from '@kvd/paxos';
import {
  ADDRESS_BYTES_MAX,
  ALPHA_MAX,
  bin,
  bool,
  type Codec,
  codec,
  FOUNDING_BYTES_MAX,
  ID,
  ID_OR_NONE,
  identifier,
  KvdError,
  list,
  MsgpackReader,
  MsgpackWriter,
  optional,
  OWNER_MESSAGE_BYTES_MAX,
  packed,
  PAGE_ENTRIES_MAX,
  readHello,
  record,
  REPLICA_ID_MAX,
  type Request,
  requestBytesHint,
  requestCodec,
  responseBytesHint,
  responseCodec,
  SNAPSHOT_RECORDS_BYTES_MAX,
  str,
  uint,
  Union,
} from '@kvd/protocol';
import { ballotCodec, configurationsCodec, logEntryCodec, valueBytesHint, valueCodec } from './log-codec.js';
import type { PeerEnvelope, PeerHello, PeerMessage, Report } from './peer-messages.js';

const HELLO = 0;
/** A later version may add fields to its hello. */
const HELLO_FIELDS_MAX = 15;
const OVERHEAD_BYTES = 160;
const DIGEST_HASH_BYTES_MAX = 64;

const attempt = uint('attempt');
const ballot = ballotCodec;
const slot = uint('slot');
const round = uint('round');
const chosenThrough = uint('chosen through');
const incarnation = identifier('incarnation');
const forwardId = uint('forward id');
/** With the shortest header, as others write it. */
const topic: Codec<string> = codec(
  (out, text) => out.cutStr(text, Buffer.byteLength(text)),
  (reader) => reader.readStr('topic', 64),
);
const snapshotId = uint('snapshot id');
const sequence = uint('sequence');
const digestSlot = uint('digest slot');
const digestHash = str('digest', DIGEST_HASH_BYTES_MAX);
const digest: Codec<Digest> = codec(
  (out, { slot: at, hash }) => {
    out.uint(at);
    digestHash.write(out, hash);
  },
  (reader) => ({ slot: digestSlot.read(reader), hash: digestHash.read(reader) }),
  2,
);
const chosenEntry: Codec<ChosenEntry> = record('chosen entry', { slot, value: valueCodec });

/** The replica that passes a request on has checked it: a bad one is the peer's fault, not the client's. */
const forwarded: Codec<Request> = codec(
  (out, request) => requestCodec.write(out, request),
  (reader) => {
    try {
      return requestCodec.read(reader);
    } catch (error) {
      if (error instanceof KvdError && error.code !== 'KVD_BAD_FRAME')
        return reader.refuse(`forward: ${error.message}`);
      throw error;
    }
  },
);

/** In place of `slowMs`: the log takes no writes. Older releases take it for a very slow disk. */
const FOR_EVER_MS = 2 ** 32 - 1;

const reportFields = packed<Omit<Report, 'type' | 'slowMs'> & { readonly slowMs: number }>('report', 0, {
  durableThrough: Number.MAX_SAFE_INTEGER,
  heldThrough: Number.MAX_SAFE_INTEGER,
  heldSlot: Number.MAX_SAFE_INTEGER,
  slowMs: Number.MAX_SAFE_INTEGER,
  witness: true,
  hears: [{ replicaId: REPLICA_ID_MAX, incarnation: ID }],
});
const report: Codec<Report> = codec(
  (out, told) => reportFields.write(out, { ...told, slowMs: told.slowMs ?? FOR_EVER_MS }),
  (reader) => {
    const told = reportFields.read(reader);
    return { type: 'report', ...told, slowMs: told.slowMs === FOR_EVER_MS ? null : told.slowMs };
  },
  reportFields.width,
);

// Leaders and followers send little else than these, so they are written by hand.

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
  4,
);

/** A heartbeat, or an answer to one. */
function beat<M extends EagerAnswer | Heartbeat | HeartbeatAnswer>(type: M['type']): Codec<M> {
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
    5,
  );
}

const messages = new Union<PeerMessage>(
  'message',
  {
    probe: [1, { attempt, ballot }],
    'probe-answer': [2, { attempt, granted: bool('granted'), promised: ballot }],
    prepare: [3, { ballot, fromSlot: slot }],
    promise: [
      4,
      {
        ballot,
        fromSlot: slot,
        throughSlot: optional(slot),
        accepted: list('accepted entries', PAGE_ENTRIES_MAX, logEntryCodec),
        chosenThrough,
      },
    ],
    accept: [5, accept],
    accepted: [6, { ballot, slots: list('slots', ALPHA_MAX, slot) }],
    nack: [7, { refused: ballot, promised: ballot }],
    heartbeat: [8, beat('heartbeat')],
    'heartbeat-answer': [9, beat('heartbeat-answer')],
    fetch: [10, { fromSlot: slot, throughSlot: slot }],
    chosen: [11, { entries: list('chosen entries', PAGE_ENTRIES_MAX, chosenEntry), chosenThrough }],
    cut: [12, { cutThrough: uint('cut through') }],
    'take-over': [13, { ballot }],
    'rolled-back': [14, { heard: uint('marker'), incarnation }],
    forward: [15, { forwardId, request: forwarded }],
    'forward-reply': [16, { forwardId, response: responseCodec }],
    'snapshot-fetch': [17, { snapshotId, sequence, headOnly: bool('head only') }],
    'snapshot-chunk': [
      18,
      {
        snapshotId,
        sequence,
        last: bool('last'),
        slot,
        configurations: configurationsCodec,
        records: bin('records', SNAPSHOT_RECORDS_BYTES_MAX),
      },
    ],
    'snapshot-gone': [19, { snapshotId }],
    report: [20, report],
    dismissed: [21, { slot, incarnation }],
    'forward-asked': [22, { forwardId, token: identifier('token id'), request: forwarded }],
    'owner-message': [23, { topic, body: bin('body', OWNER_MESSAGE_BYTES_MAX) }],
    'eager-answer': [24, beat('eager-answer')],
    notice: [25, { ballot, chosenThrough }],
    'forward-answer': [
      26,
      { forwardId, response: responseCodec, ballot, appliedThrough: uint('applied through') },
    ],
  },
  1,
);

/** The fields of a peer-hello after its number and the protocol version. */
const hello = packed<Omit<PeerHello, 'type' | 'protocolVersion'>>('peer-hello', FOUNDING_BYTES_MAX, {
  clusterId: ID_OR_NONE,
  replicaId: REPLICA_ID_MAX,
  incarnation: ID,
  address: '',
  founding: '',
});

const writer = new MsgpackWriter();

export function encodePeerHello(ours: PeerHello): Uint8Array {
  writer.begin();
  writer.array(2 + hello.width);
  writer.uint(HELLO);
  writer.uint(ours.protocolVersion);
  hello.write(writer, ours);
  return writer.finish();
}

/** @throws KvdError KVD_BAD_FRAME, KVD_PROTOCOL_VERSION */
export function decodePeerHello(bytes: Uint8Array): PeerHello {
  const reader = new MsgpackReader(bytes);
  const length = reader.readArrayHeader(HELLO_FIELDS_MAX, 'peer-hello');
  const type = reader.readUint('type');
  if (type !== HELLO) reader.refuse(`a peer-hello expected, not a message of type ${type}`);
  const theirs = readHello(reader, length, hello, 'peer-hello');
  reader.end('peer-hello');
  if (theirs.replicaId === 0) reader.refuse('a replica id is at least 1');
  if (Buffer.byteLength(theirs.address) > ADDRESS_BYTES_MAX) reader.refuse('the address is too long');
  return { type: 'peer-hello', ...theirs };
}

/** The bytes of one message. A frame is the bytes of several, joined. */
export function encodePeerMessage(marker: number, message: PeerMessage): Uint8Array {
  writer.begin(bytesHint(message));
  const rest = messages.begin(writer, message);
  writer.uint(marker);
  rest.write(writer, message);
  return writer.finish();
}

/**
 * Reads a frame message by message, in order. Byte arrays in the messages are views on the frame.
 * @throws KvdError KVD_BAD_FRAME: the link is to be closed; the messages before the bad one were handed over
 */
export function decodePeerFrame(bytes: Uint8Array, onEnvelope: (envelope: PeerEnvelope) => void): void {
  const reader = new MsgpackReader(bytes);
  while (reader.remaining > 0) {
    const rest = messages.readHead(reader);
    const marker = reader.readUint('marker');
    onEnvelope({ marker, message: rest.read(reader) });
  }
}

/** About how many bytes a message takes. */
function bytesHint(message: PeerMessage): number {
  switch (message.type) {
    case 'accept':
      return OVERHEAD_BYTES + valueBytesHint(message.value);
    case 'promise':
      return entriesBytesHint(message.accepted);
    case 'chosen':
      return entriesBytesHint(message.entries);
    case 'forward':
      return OVERHEAD_BYTES + requestBytesHint(message.request);
    case 'forward-reply':
    case 'forward-answer':
      return OVERHEAD_BYTES + responseBytesHint(message.response);
    case 'owner-message':
      return OVERHEAD_BYTES + message.body.length;
    case 'snapshot-chunk':
      return OVERHEAD_BYTES + message.records.length + message.configurations.length * ADDRESS_BYTES_MAX;
    default:
      return OVERHEAD_BYTES;
  }
}

function entriesBytesHint(entries: readonly ChosenEntry[]): number {
  let bytes = OVERHEAD_BYTES;
  for (const entry of entries) bytes += valueBytesHint(entry.value);
  return bytes;
}
