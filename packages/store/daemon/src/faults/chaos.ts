/**
 * Fault injection for failure tests and demos, configured by flags or PUT /v1/chaos. It crashes single Paxos roles
 * (acceptor, learner or proposer) of this replica while the process keeps running.
 *
 * Every `intervalMs`, with probability `failRate`, a random role that is up is killed: the replica discards the role's
 * in-memory state. After `downMs` the replica rebuilds the role from disk. Off by default (`failRate` 0). No disk or
 * network faults are injected here.
 */
import type { LogEvent, ReplicaApi } from '@kvd/store-service';
import type { PaxosRole, Random } from '@kvd/log-core';
import type { Clock, Timer } from '@kvd/host';
import type { Fields } from '../logging/fields.js';
import type { ChaosSettings } from '../options/kvd-options.js';

interface ChaosPorts {
  readonly replica: Pick<ReplicaApi, 'killRole' | 'restoreRole' | 'campaign'>;
  readonly random: Random;
  readonly clock: Clock;
  readonly log: (event: LogEvent, fields: Fields) => void;
}

/** A placeholder timer for a role that stays down until it is explicitly restored. */
const UNTIL_RESTORED = { cancel: (): void => undefined };

export class Chaos {
  readonly #ports: ChaosPorts;
  /** The roles that are down, with the timers that restore them. */
  readonly #down = new Map<PaxosRole, Timer>();
  #settings: ChaosSettings;
  #nextFailureTimer: Timer | null = null;
  #stopped = false;
  #kills = 0;

  constructor(settings: ChaosSettings, ports: ChaosPorts) {
    this.#settings = settings;
    this.#ports = ports;
    this.#schedule();
  }

  get settings(): ChaosSettings {
    return this.#settings;
  }

  get down(): readonly PaxosRole[] {
    return [...this.#down.keys()];
  }

  /** The number of failures so far. */
  get kills(): number {
    return this.#kills;
  }

  /** Changes the settings. Roles that are down are still restored at their scheduled times. */
  configure(settings: ChaosSettings): void {
    this.#settings = settings;
    this.#ports.log('chaos-set', { ...settings });
    this.#schedule();
  }

  /** Makes a role fail until restore(). */
  kill(role: PaxosRole): void {
    this.#down.get(role)?.cancel();
    this.#down.set(role, UNTIL_RESTORED);
    this.#failRole(role, null);
  }

  restore(role: PaxosRole): void {
    this.#down.get(role)?.cancel();
    this.#down.delete(role);
    this.#ports.log('chaos-restore', { role });
    this.#ports.replica.restoreRole(role);
  }

  /** Starts an election now, skipping the probe (Raft: pre-vote), so that this replica competes with the leader. */
  campaign(): void {
    this.#ports.replica.campaign();
  }

  /** Cancels all scheduled failures and restores, because the replica is about to stop. */
  stop(): void {
    this.#stopped = true;
    this.#nextFailureTimer?.cancel();
    for (const timer of this.#down.values()) timer.cancel();
    this.#down.clear();
  }

  #schedule(): void {
    this.#nextFailureTimer?.cancel();
    this.#nextFailureTimer = null;
    if (this.#stopped || this.#settings.failRate === 0) return;
    this.#nextFailureTimer = this.#ports.clock.after(this.#settings.intervalMs, () => {
      this.#maybeKillRole();
      this.#schedule();
    });
  }

  #maybeKillRole(): void {
    const { random } = this.#ports;
    if (random() >= this.#settings.failRate) return;
    const up = this.#settings.roles.filter((role) => !this.#down.has(role));
    const role = up[Math.floor(random() * up.length)];
    if (role === undefined) return;
    const { downMs } = this.#settings;
    this.#failRole(role, downMs);
    this.#down.set(
      role,
      this.#ports.clock.after(downMs, () => this.restore(role)),
    );
  }

  /** @param downMs how long the role stays down; null: until it is restored */
  #failRole(role: PaxosRole, downMs: number | null): void {
    this.#kills += 1;
    this.#ports.log('chaos-kill', { role, downMs });
    this.#ports.replica.killRole(role);
  }
}

/** A deterministic pseudorandom generator (mulberry32), for --chaos-seed. */
export function seededRandom(seed: number): Random {
  let state = seed >>> 0;
  return () => {
    state = (state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  };
}
