/**
 * A replica process of the `floor` benchmark (floor.ts), which measures the least that a replicated put can cost, as a
 * baseline for kvd. There are three replicas, a fixed leader, and no handling of failures.
 *
 * The leader gathers client puts into a batch, gives the batch the next slot (log position), sends it to the followers
 * and writes it to its own log. Once a majority has synced the batch, the slot is chosen: the leader applies the puts
 * and responds. Followers learn which slots are chosen from the header of the next batch.
 *
 * The arguments are a data directory and, for the leader only, the ports of the followers. When the process is ready,
 * it sends its own port to its parent.
 */
import { Decoder, Encoder } from '@msgpack/msgpack';
import { Level } from 'level';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { type WebSocket, WebSocketServer } from 'ws';
import { dial, type FloorPut, HOST, WEBSOCKET_OPTIONS } from './floor-protocol.js';

const MAJORITY = 2;
const SLOTS_IN_FLIGHT_MAX = 2;
/** Changed keys are written to LevelDB once there are this many, or after `FLUSH_INTERVAL_MS`. */
const FLUSH_KEYS = 4_000;
const FLUSH_INTERVAL_MS = 100;
/** A replication message starts with its slot and the last chosen slot. The acknowledgment is the slot alone. */
const SLOT_BYTES = 4;
const HEADER_BYTES = 2 * SLOT_BYTES;

const encoder = new Encoder();
const decoder = new Decoder();

/** A log with group commit: entries that arrive during a synced write go into the next one. */
class Log {
  private readonly db: Level<Uint8Array, Uint8Array>;
  private queue: { key: Uint8Array; value: Uint8Array; onSynced: () => void }[] = [];
  private isWriting = false;

  constructor(location: string) {
    this.db = new Level(location, { keyEncoding: 'view', valueEncoding: 'view', compression: false });
  }

  append(slot: number, value: Uint8Array, onSynced: () => void): void {
    const key = Buffer.alloc(SLOT_BYTES);
    key.writeUInt32BE(slot);
    this.queue.push({ key, value, onSynced });
    if (!this.isWriting) void this.drain();
  }

  private async drain(): Promise<void> {
    this.isWriting = true;
    while (this.queue.length > 0) {
      const entries = this.queue;
      this.queue = [];
      const operations = entries.map(({ key, value }) => ({ type: 'put' as const, key, value }));
      await this.db.batch(operations, { sync: true });
      for (const { onSynced } of entries) onSynced();
    }
    this.isWriting = false;
  }
}

/** The key-value state: a map in memory, whose changed (dirty) keys are flushed to LevelDB in synced batches. */
class State {
  private readonly db: Level<string, Uint8Array>;
  private readonly values = new Map<string, Uint8Array>();
  private dirty = new Map<string, Uint8Array>();
  private isFlushing = false;
  private timer: NodeJS.Timeout | null = null;

  constructor(location: string) {
    this.db = new Level(location, { keyEncoding: 'utf8', valueEncoding: 'view' });
  }

  /** Applies encoded puts, and returns their request ids. */
  apply(puts: Uint8Array): number[] {
    const requestIds: number[] = [];
    for (const [requestId, key, value] of decoder.decodeMulti(puts) as Iterable<FloorPut>) {
      this.values.set(key, value);
      this.dirty.set(key, value);
      requestIds.push(requestId);
    }
    if (this.dirty.size >= FLUSH_KEYS) void this.flush();
    else this.timer ??= setTimeout(() => void this.flush(), FLUSH_INTERVAL_MS);
    return requestIds;
  }

  private async flush(): Promise<void> {
    this.timer = null;
    if (this.isFlushing) return;
    this.isFlushing = true;
    const operations = [...this.dirty].map(([key, value]) => ({ type: 'put' as const, key, value }));
    this.dirty = new Map();
    await this.db.batch(operations, { sync: true });
    this.isFlushing = false;
  }
}

/** One message from a client: one or more puts in MessagePack, and the callback that acknowledges them. */
interface Submission {
  readonly puts: Uint8Array;
  readonly respond: (requestIds: number[]) => void;
}

class Leader {
  private readonly inFlight = new Map<number, { readonly submissions: Submission[]; votes: number }>();
  private pending: Submission[] = [];
  private lastSlot = 0;
  private chosenThrough = 0;

  constructor(
    private readonly log: Log,
    private readonly state: State,
    private readonly followers: readonly WebSocket[],
  ) {
    for (const follower of followers)
      follower.on('message', (bytes: Buffer) => this.vote(bytes.readUInt32LE(0)));
  }

  submit(submission: Submission): void {
    this.pending.push(submission);
    setImmediate(() => this.propose());
  }

  private propose(): void {
    if (this.pending.length === 0 || this.inFlight.size >= SLOTS_IN_FLIGHT_MAX) return;
    const slot = ++this.lastSlot;
    const batch = Buffer.concat(this.pending.map(({ puts }) => puts));
    this.inFlight.set(slot, { submissions: this.pending, votes: 0 });
    this.pending = [];
    const header = Buffer.alloc(HEADER_BYTES);
    header.writeUInt32LE(slot, 0);
    header.writeUInt32LE(this.chosenThrough, SLOT_BYTES);
    for (const follower of this.followers) follower.send(Buffer.concat([header, batch]));
    this.log.append(slot, batch, () => this.vote(slot));
  }

  /** Counts one replica that has synced `slot`. Then applies and acknowledges, in order, all slots now chosen. */
  private vote(slot: number): void {
    const proposal = this.inFlight.get(slot);
    if (proposal !== undefined) proposal.votes++;
    for (;;) {
      const next = this.inFlight.get(this.chosenThrough + 1);
      if (next === undefined || next.votes < MAJORITY) break;
      this.inFlight.delete(++this.chosenThrough);
      for (const { puts, respond } of next.submissions) respond(this.state.apply(puts));
    }
    this.propose();
  }
}

/** Runs a follower: logs each batch from the leader, acknowledges it once synced, and applies the chosen batches. */
function follow(leader: WebSocket, log: Log, state: State): void {
  /** The batches received but not yet applied, in slot order from `appliedThrough + 1` on. */
  const unapplied: Uint8Array[] = [];
  let appliedThrough = 0;
  leader.on('message', (bytes: Buffer) => {
    const batch = bytes.subarray(HEADER_BYTES);
    unapplied.push(batch);
    log.append(bytes.readUInt32LE(0), batch, () => leader.send(bytes.subarray(0, SLOT_BYTES)));
    const chosenThrough = bytes.readUInt32LE(SLOT_BYTES);
    for (const chosen of unapplied.splice(0, chosenThrough - appliedThrough)) state.apply(chosen);
    appliedThrough = chosenThrough;
  });
}

/** Handles PUT /KEY with the value as its body. */
async function handleHttpPut(
  request: IncomingMessage,
  response: ServerResponse,
  leader: Leader,
): Promise<void> {
  const chunks: Buffer[] = [];
  for await (const chunk of request) chunks.push(chunk as Buffer);
  // HTTP matches responses to requests by itself, so the request id is always 0.
  const put: FloorPut = [0, (request.url ?? '/').slice(1), Buffer.concat(chunks)];
  leader.submit({ puts: encoder.encode(put), respond: ([id]) => response.end(`{"number":${id}}\n`) });
}

async function serve(directory: string, followerPorts: readonly number[]): Promise<void> {
  const http = createServer({ keepAliveTimeout: 60_000 }).listen(0, HOST);
  await once(http, 'listening');
  const webSockets = new WebSocketServer({ server: http, ...WEBSOCKET_OPTIONS });
  const log = new Log(path.join(directory, 'log'));
  const state = new State(path.join(directory, 'state'));
  if (followerPorts.length === 0) webSockets.on('connection', (socket) => follow(socket, log, state));
  else {
    const leader = new Leader(log, state, await Promise.all(followerPorts.map(dial)));
    webSockets.on('connection', (socket) => {
      const respond = (requestIds: number[]): void => socket.send(encoder.encode(requestIds));
      socket.on('message', (puts: Buffer) => leader.submit({ puts, respond }));
    });
    http.on('request', (request, response) => void handleHttpPut(request, response, leader));
  }
  process.send?.((http.address() as AddressInfo).port);
}

process.on('disconnect', () => process.exit());
await serve(process.argv[2] ?? '', process.argv.slice(3).map(Number));
