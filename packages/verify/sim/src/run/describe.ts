/**
 * Formats messages as human-readable text for the trace of a simulator run, such as `prepare 7.2 from slot 40`. The
 * ballot 7.2 has counter 7 and belongs to replica 2. The message types are documented at `PeerMessage`.
 */
import type { Ballot, SlotEntry, Value } from '@kvd/paxos';
import type { Response, WatchMessage } from '@kvd/store-protocol';
import type { PeerCodec, PeerMessage } from '@kvd/log-core';

/** Describes the messages in a frame between replicas. */
export function describeFrame(codec: PeerCodec, bytes: Uint8Array): string {
  const messages: string[] = [];
  codec.decodeFrame(bytes, ({ writeNumber, message }) =>
    messages.push(
      `${codec.isLogMessage(message) ? describeMessage(message) : asJson(message)} (write ${writeNumber})`,
    ),
  );
  return messages.join('; ');
}

function describeMessage(message: PeerMessage): string {
  switch (message.type) {
    case 'ping':
      return `ping from site '${message.site}'`;
    case 'freshness-proof':
      return `freshness-proof slot ${message.slot}`;
    case 'catch-up-progress':
      return `${message.isBehind ? 'catching up' : 'caught up'} at slot ${message.slot}`;
    case 'repair-request':
    case 'repair-reply':
      return `${message.type} slots ${message.fromSlot} to ${message.throughSlot}`;
    case 'pong':
    case 'snapshot-agreed':
    case 'cannot-lead':
    case 'manual-transfer':
    case 'freshness-request':
      return message.type;
    case 'probe':
      return `probe ${ballot(message.ballot)}`;
    case 'probe-answer':
      return `probe ${message.granted ? 'granted' : 'refused'}, promised ${ballot(message.promised)}`;
    case 'prepare':
      return `prepare ${ballot(message.ballot)} from slot ${message.fromSlot}`;
    case 'promise':
      return `promise ${ballot(message.ballot)} from slot ${message.fromSlot}, knows through ${message.chosenThrough}, accepted [${message.accepted.map(entry).join(', ')}]${message.throughSlot === null ? '' : `, more after slot ${message.throughSlot}`}`;
    case 'accept':
      return `accept ${ballot(message.ballot)} slot ${message.slot} ${value(message.value)}, chosen through ${message.chosenThrough}`;
    case 'accepted':
      return `accepted ${ballot(message.ballot)} slots ${message.slots.join(' ')}`;
    case 'nack':
      return `nack ${ballot(message.refused)}, promised ${ballot(message.promised)}`;
    case 'heartbeat':
    case 'heartbeat-answer':
    case 'eager-answer':
      return `${message.type} ${ballot(message.ballot)} round ${message.round}, chosen through ${message.chosenThrough}`;
    case 'notice':
      return `notice ${ballot(message.ballot)} chosen through ${message.chosenThrough}`;
    case 'fetch':
      return `fetch slots ${message.fromSlot} to ${message.throughSlot}`;
    case 'chosen':
      return `chosen [${message.entries.map(({ slot, value: v }) => `${slot} ${value(v)}`).join(', ')}], knows through ${message.chosenThrough}`;
    case 'cut':
      return `truncated through ${message.cutThrough}`;
    case 'take-over':
      return `leadership transfer from ${ballot(message.ballot)}`;
    case 'rolled-back':
      return `rolled back, heard ${message.heard}`;
    case 'forward':
    case 'forward-asked':
      return `forward ${message.forwardId} ${message.request.type}`;
    case 'forward-answer':
      return `forward-answer ${message.forwardId} ${message.response.type}, applied through ${message.appliedThrough}`;
    case 'snapshot-fetch':
      return `snapshot-fetch ${message.snapshotId} chunk ${message.sequence}`;
    case 'snapshot-chunk':
      return `snapshot ${message.snapshotId} at slot ${message.slot}, chunk ${message.sequence}${message.last ? ', the last' : ''}`;
    case 'snapshot-gone':
      return `snapshot ${message.snapshotId} is gone`;
    case 'report':
      return `report durable ${message.durableThrough} held ${message.heldThrough} hears ${message.hears.map(({ replicaId }) => replicaId).join(' ')}`;
    case 'dismissed':
      return `dismissed by the configuration of slot ${message.slot}`;
    case 'owner-message':
      return `owner message about ${message.topic}, ${message.body.length} B`;
  }
}

function ballot({ counter, replicaId }: Ballot): string {
  return `${counter}.${replicaId}`;
}

function entry({ slot, ballot: at, value: v, chosen }: SlotEntry): string {
  return `${slot} ${chosen ? 'chosen' : `at ${ballot(at)}`} ${value(v)}`;
}

function value(v: Value): string {
  return v.type === 'batch' ? `batch of ${v.bytes.length} B` : v.type;
}

export function describeResponse(response: Response): string {
  return asJson(response).slice(0, 200);
}

export function describeWatchMessage(message: WatchMessage): string {
  return asJson(message).slice(0, 300);
}

function asJson(thing: unknown): string {
  return JSON.stringify(thing, (_, part: unknown) => {
    if (typeof part === 'bigint') return Number(part);
    // JSON.stringify has already turned each Buffer into `{ type: 'Buffer', data }`. Show its bytes as text.
    const bytes = part as { readonly type?: unknown; readonly data?: unknown } | null;
    return bytes?.type === 'Buffer' ? Buffer.from(bytes.data as number[]).toString('latin1') : part;
  });
}
