/**
 * Periodically polls the other replicas for their wall-clock time, the size of their state, and the positions of log
 * readers. A log reader is an archiver: a backup process that copies the Paxos log through any one replica. Data safety
 * does not depend on this polling. The times reveal clock skew, which would put wrong timestamps in the history of
 * keys. The size is used to estimate how long a snapshot transfer will take. The positions tell this replica how much
 * log to retain, in case an archiver connects here next.
 */
import type { Clock, Timer } from '@kvd/host';
import type { LogReaders, ReaderReport } from '../archive/log-readers.js';
import { type ClockSample, medianOf, type PeerClocks } from '../time/agreed-clock.js';
import type { Clocks } from '../time/wall-clock.js';

interface PeerPollerPorts {
  /** The replicas that are connected now. */
  readonly peers: () => readonly number[];
  /** Sends a best-effort message to another replica's process, outside of Paxos. */
  readonly sendToHost: (to: number, topic: string, body: Uint8Array) => boolean;
  /** The size of this replica's key-value data, or 0 until it has been measured. */
  readonly stateBytes: () => number;
  readonly readers: LogReaders;
  readonly clock: Clock;
  readonly clocks: Clocks;
}

interface PollRequest {
  /** When the request was sent, on the sender's monotonic clock. The response echoes it. */
  readonly askedMs: number;
}

interface PollResponse extends PollRequest {
  readonly wallMs: number;
  readonly stateBytes: number;
  readonly readers: readonly ReaderReport[];
}

interface PeerSample extends ClockSample {
  readonly stateBytes: number;
}

/** The topic names are part of the protocol between replicas. */
const REQUEST_TOPIC = 'facts-asked';
const RESPONSE_TOPIC = 'facts-told';
const FAST_POLL_MS = 2_000;
const REFRESH_MS = 50;
const POLL_MS = 5_000;
/** A response with a longer round trip says little about the peer's clock. */
const ROUND_TRIP_MS_MAX = 1_000;

export class PeerPoller implements PeerClocks {
  readonly #ports: PeerPollerPorts;
  readonly #samples = new Map<number, PeerSample>();
  #timer: Timer | null = null;
  #refreshedMs = 0;

  constructor(ports: PeerPollerPorts) {
    this.#ports = ports;
  }

  start(delayMs = FAST_POLL_MS): void {
    this.#timer = this.#ports.clock.after(delayMs, () => {
      this.#poll();
      const sizes = [...this.#samples.values()].map(({ stateBytes }) => stateBytes);
      // Poll again soon if a size is missing. A peer reports 0 at first, while it measures its size in the background.
      this.start(sizes.length === 0 || sizes.includes(0) ? FAST_POLL_MS : POLL_MS);
    });
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** How far this clock is ahead of the cluster's median clock, or null if no peer has responded. */
  get clockOffsetMs(): number | null {
    if (this.#samples.size === 0) return null;
    const { wallMs, monotonicMs } = this.#ports.clocks;
    const localMs = wallMs() - monotonicMs();
    return Math.round(localMs - medianOf([localMs, ...this.samples.map(({ offsetMs }) => offsetMs)]));
  }

  get samples(): readonly ClockSample[] {
    return [...this.#samples.values()];
  }

  /** Does not wait for the next round. May be called on every tick. */
  refresh(sinceMs: number): void {
    const nowMs = this.#ports.clocks.monotonicMs();
    if (nowMs - this.#refreshedMs < REFRESH_MS) return;
    this.#refreshedMs = nowMs;
    this.#send(this.#ports.peers().filter((id) => (this.#samples.get(id)?.askedMs ?? -Infinity) < sinceMs));
  }

  /** Returns 0 if unknown. */
  stateBytesOf(id: number): number {
    return this.#samples.get(id)?.stateBytes ?? 0;
  }

  /** Handles a message from the daemon of another replica. */
  onHostMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic === REQUEST_TOPIC) this.#onRequest(from, parseBody(body) as PollRequest);
    else if (topic === RESPONSE_TOPIC) this.#onResponse(from, parseBody(body) as PollResponse);
  }

  #onRequest(from: number, { askedMs }: PollRequest): void {
    const { clocks, stateBytes, readers, sendToHost } = this.#ports;
    const response: PollResponse = {
      askedMs,
      wallMs: clocks.wallMs(),
      stateBytes: stateBytes(),
      readers: readers.report(),
    };
    sendToHost(from, RESPONSE_TOPIC, Buffer.from(JSON.stringify(response)));
  }

  #onResponse(from: number, { askedMs, wallMs: peerWallMs, stateBytes, readers }: PollResponse): void {
    const receivedMs = this.#ports.clocks.monotonicMs();
    this.#ports.readers.merge(readers);
    // As in NTP, assume that the peer read its clock halfway through the round trip.
    const halfwayMs = (askedMs + receivedMs) / 2;
    // A negative round trip means that an earlier process has sent the request.
    if (receivedMs >= askedMs && receivedMs - askedMs <= ROUND_TRIP_MS_MAX)
      this.#samples.set(from, { stateBytes, askedMs, offsetMs: peerWallMs - halfwayMs });
  }

  #poll(): void {
    const peers = this.#ports.peers();
    for (const id of this.#samples.keys()) if (!peers.includes(id)) this.#samples.delete(id);
    this.#send(peers);
  }

  #send(peers: readonly number[]): void {
    const request: PollRequest = { askedMs: this.#ports.clocks.monotonicMs() };
    for (const id of peers) this.#ports.sendToHost(id, REQUEST_TOPIC, Buffer.from(JSON.stringify(request)));
  }
}

function parseBody(body: Uint8Array): unknown {
  return JSON.parse(Buffer.from(body).toString());
}
