/**
 * Measures the wall clocks of the peers, for the agreed clock. It uses host messages, so data safety does not depend on
 * it. A host may add facts of its own to each response.
 */
import type { ReplicaId } from '@kvd/paxos';
import { type Clocks, type ClockSample, medianOf, type PeerClocks } from './agreed-clock.js';

export interface ClockPollerPorts<Facts> {
  /** The replicas that are connected now. */
  readonly peers: () => readonly ReplicaId[];
  readonly sendToHost: (to: ReplicaId, topic: string, body: Uint8Array) => boolean;
  readonly clocks: Clocks;
  readonly facts?: () => Facts;
  readonly onFacts?: (from: ReplicaId, facts: Facts) => void;
}

interface PollRequest {
  /** When the request was sent, on the sender's monotonic clock. The response echoes it. */
  readonly askedMs: number;
}

interface PollResponse extends PollRequest {
  readonly wallMs: number;
}

/** How often a host calls poll(). */
export const CLOCK_POLL_MS = 5_000;
/** The topic names are part of the protocol between replicas. */
const REQUEST_TOPIC = 'facts-asked';
const RESPONSE_TOPIC = 'facts-told';
const REFRESH_MS = 50;
/** A response with a longer round trip says little about the peer's clock. */
const ROUND_TRIP_MS_MAX = 1_000;

export class ClockPoller<Facts extends object = object> implements PeerClocks {
  readonly #ports: ClockPollerPorts<Facts>;
  readonly #samples = new Map<ReplicaId, ClockSample>();
  #refreshedMs = 0;

  constructor(ports: ClockPollerPorts<Facts>) {
    this.#ports = ports;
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

  /** True if a connected peer has not responded yet. */
  get lacksSamples(): boolean {
    return this.#ports.peers().some((id) => !this.#samples.has(id));
  }

  /** Polls all peers, and forgets those that have gone. */
  poll(): void {
    const peers = this.#ports.peers();
    for (const id of this.#samples.keys()) if (!peers.includes(id)) this.#samples.delete(id);
    this.#send(peers);
  }

  /** Does not wait for the next round. May be called on every tick. */
  refresh(sinceMs: number): void {
    const nowMs = this.#ports.clocks.monotonicMs();
    if (nowMs - this.#refreshedMs < REFRESH_MS) return;
    this.#refreshedMs = nowMs;
    this.#send(this.#ports.peers().filter((id) => (this.#samples.get(id)?.askedMs ?? -Infinity) < sinceMs));
  }

  /** @throws SyntaxError if the body is not JSON */
  onHostMessage(from: ReplicaId, topic: string, body: Uint8Array): void {
    if (topic === REQUEST_TOPIC) this.#onRequest(from, parseBody(body) as PollRequest);
    else if (topic === RESPONSE_TOPIC) this.#onResponse(from, parseBody(body) as PollResponse & Facts);
  }

  #onRequest(from: ReplicaId, { askedMs }: PollRequest): void {
    const { clocks, facts, sendToHost } = this.#ports;
    const response: PollResponse = { askedMs, wallMs: clocks.wallMs(), ...facts?.() };
    sendToHost(from, RESPONSE_TOPIC, Buffer.from(JSON.stringify(response)));
  }

  #onResponse(from: ReplicaId, response: PollResponse & Facts): void {
    const { askedMs, wallMs } = response;
    const receivedMs = this.#ports.clocks.monotonicMs();
    this.#ports.onFacts?.(from, response);
    // As in NTP, assume that the peer read its clock halfway through the round trip.
    const halfwayMs = (askedMs + receivedMs) / 2;
    // A negative round trip means that an earlier process has sent the request.
    if (receivedMs >= askedMs && receivedMs - askedMs <= ROUND_TRIP_MS_MAX)
      this.#samples.set(from, { askedMs, offsetMs: wallMs - halfwayMs });
  }

  #send(peers: readonly ReplicaId[]): void {
    const request: PollRequest = { askedMs: this.#ports.clocks.monotonicMs() };
    for (const id of peers) this.#ports.sendToHost(id, REQUEST_TOPIC, Buffer.from(JSON.stringify(request)));
  }
}

function parseBody(body: Uint8Array): unknown {
  return JSON.parse(Buffer.from(body).toString());
}
