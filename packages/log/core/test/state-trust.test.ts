/**
 * The table that decides whether a state may be used (STATE-TRUST.md). A row has an event, what a service may do after
 * it (describe()), and the marker files that it writes (+) or deletes (-) and the events that it logs (!), in order.
 */
import { test } from 'tap';
import type { StateFlag } from '../src/ports.js';
import { ApplyError } from '../src/state/apply-failure.js';
import type { TrustEvent } from '../src/state/state-trust.js';
import { TrustKeeper, type TrustKeeperDependencies } from '../src/state/trust-keeper.js';

class Replica {
  readonly state = { appliedThrough: 4, durableThrough: 3 };
  readonly effects: string[] = [];
  hasDiskFailed = false;
  trust: TrustKeeper;

  constructor(
    private readonly chosenThrough = 0,
    private readonly flags = new Set<StateFlag>(),
  ) {
    this.trust = this.start();
  }

  perform(step: Step): void {
    if (step === 'restart') this.trust = this.start();
    else if (step === 'the disk fails') this.hasDiskFailed = true;
    else if (step.type === 'applied') this.state.appliedThrough = step.slot;
    else
      try {
        this.trust.dispatch(step);
      } catch {
        this.effects.push('throws');
      }
  }

  describe(): string {
    const { trust } = this;
    const { repair } = trust;
    const words = {
      serves: trust.mayServe,
      waits: !trust.mayServe && trust.refusal === null,
      refuses: trust.refusal !== null,
      stuck: trust.stuckOn !== null,
      [repair?.type === 'reload' && !repair.trustsReload ? 'reopen' : `${repair?.type}`]: repair !== null,
      disputed: trust.isDisputed,
      copy: trust.isCopy,
      offline: trust.current.isLearnerDown,
    };
    return Object.keys(words)
      .filter((word) => words[word])
      .join(' ');
  }

  fork(): Replica {
    const fork = new Replica(this.chosenThrough, new Set(this.flags));
    Object.assign(fork.trust, { current: this.trust.current });
    return fork;
  }

  get key(): string {
    return JSON.stringify([this.trust.current, [...this.flags].toSorted()]);
  }

  private start(): TrustKeeper {
    const { flags, effects, state, chosenThrough } = this;
    const set = (flag: StateFlag, value: boolean): void => {
      if (this.hasDiskFailed) throw new Error('the disk has failed');
      if (value) flags.add(flag);
      else flags.delete(flag);
      effects.push(`${value ? '+' : '-'}${flag}`);
    };
    return new TrustKeeper({
      options: {},
      node: { chosenThrough },
      ports: { state, stateFlags: { has: (flag: StateFlag) => flags.has(flag), set } },
      tracer: { event: (_level: string, name: string) => effects.push(`!${name}`) },
    } as unknown as TrustKeeperDependencies);
  }
}

type Step = TrustEvent | 'restart' | 'the disk fails' | { readonly type: 'applied'; readonly slot: number };
type Row = readonly [step: Step, uses: string, effects?: string];

const failed = (hasPeer: boolean): Step => ({ type: 'failed', error: new Error('damaged'), hasPeer });
const threw = (slot: number): Step => ({
  type: 'failed',
  error: new ApplyError({ slot, index: 0, type: 'put', error: 'Error' }),
  hasPeer: true,
});
const diverged = (isLogIntact: boolean): Step => ({
  type: 'diverged',
  divergence: { isSplit: false, isLogIntact, slot: 4, index: 0, agreedIndex: 0 },
  reason: 'the majority disagrees',
  isBug: false,
  from: 2,
});
const reloadEnded = (hasPeer: boolean): Step => ({ type: 'reload-ended', hasPeer });
const noSnapshot = (whileInstalling: boolean): Step => ({ type: 'no-snapshot', whileInstalling });
const repaired = (probationTicks = 0): Step => ({ type: 'repaired', probationTicks });
const contested = (isAboutContents: boolean): Step => ({
  type: 'contested',
  contest: { slot: 4, isAboutContents },
});
const leader = (slot: number): Step => ({ type: 'matched-leader', slot });
const majority = (slot: number, hasContents: boolean): Step => ({
  type: 'matched-majority',
  slot,
  hasContents,
});
const loaded = (isAgreed: boolean): Step => ({
  type: 'snapshot-loaded',
  slot: 6,
  isAgreed,
  chosenThrough: 8,
});
const TICK: Step = { type: 'tick' };
const RELOAD: Step = { type: 'reload-begun' };
const COPY: Step = { type: 'copy-begun' };
const CLEARED = '-state-contested -contents-contested';

const SCENARIOS: Record<string, { readonly startsWithLog?: true; readonly rows: readonly Row[] }> = {
  'a state that has failed is reloaded': {
    rows: [
      [failed(true), 'refuses reload'],
      [RELOAD, 'refuses reloading'],
      [reloadEnded(true), 'refuses fetch'],
      [repaired(2), 'serves'],
    ],
  },
  "a state that fails on probation is replaced by a peer's, if there is a peer": {
    rows: [
      [repaired(2), 'serves'],
      [TICK, 'serves'],
      [failed(true), 'refuses reopen'],
      [repaired(2), 'serves'],
      [failed(false), 'refuses reload'],
      [repaired(2), 'serves'],
      [TICK, 'serves'],
      [TICK, 'serves'],
      [failed(true), 'refuses reload'],
    ],
  },
  'without a peer or its snapshot, the state on disk is tried again': {
    rows: [
      [failed(false), 'refuses reload'],
      [RELOAD, 'refuses reloading'],
      [reloadEnded(false), 'refuses reload'],
      [RELOAD, 'refuses reloading'],
      [reloadEnded(true), 'refuses fetch'],
      [noSnapshot(false), 'refuses reload'],
    ],
  },
  'a reload is repeated if the learner is killed during it': {
    rows: [
      [failed(true), 'refuses reload'],
      [RELOAD, 'refuses reloading'],
      [{ type: 'learner-killed' }, 'refuses reloading offline'],
      [{ type: 'reload-interrupted' }, 'refuses reload offline'],
      [{ type: 'learner-restored' }, 'refuses reload'],
    ],
  },
  'a replica is stuck from the second exception at one slot until it has applied that slot': {
    rows: [
      [threw(5), 'refuses reload'],
      [repaired(), 'serves'],
      [threw(6), 'refuses reload'],
      [repaired(), 'serves'],
      [threw(6), 'refuses stuck reload', '!apply-failed'],
      [repaired(), 'refuses stuck'],
      [threw(6), 'refuses stuck reload'],
      [repaired(), 'refuses stuck'],
      [{ type: 'applied', slot: 6 }, 'serves'],
    ],
  },
  'a replica that starts with a log waits until a comparison covers it': {
    startsWithLog: true,
    rows: [
      [leader(3), 'waits'],
      [leader(4), 'serves'],
      ['restart', 'waits'],
      [majority(4, false), 'serves'],
    ],
  },
  'only a majority ends a contest': {
    rows: [
      [contested(false), 'waits disputed', '!state-contested +state-contested'],
      [contested(false), 'waits disputed'],
      [leader(9), 'waits disputed'],
      [majority(3, false), 'waits disputed'],
      [majority(4, false), 'serves', CLEARED],
    ],
  },
  'a contest about the contents outlasts a restart and agreement on the hash chain': {
    startsWithLog: true,
    rows: [
      [contested(false), 'waits disputed', '!state-contested +state-contested'],
      [contested(true), 'waits disputed', '+contents-contested +state-contested'],
      ['restart', 'waits disputed'],
      [majority(9, false), 'waits disputed'],
      [majority(9, true), 'serves', CLEARED],
    ],
  },
  "the service's own contest lasts until the service ends it": {
    rows: [
      [{ type: 'service-contested', index: 7, slot: 4 }, 'waits disputed', '!state-contested'],
      [{ type: 'service-contested', index: 6, slot: 4 }, 'waits disputed'],
      [majority(9, true), 'waits disputed'],
      [{ type: 'service-contested', index: null, slot: 4 }, 'serves'],
    ],
  },
  'an overruled state is fetched from a peer, and never trusted from disk': {
    rows: [
      [{ type: 'overruled', isAboutContents: false }, 'waits', '+state-contested'],
      [diverged(true), 'refuses fetch disputed'],
      [noSnapshot(false), 'refuses fetch disputed'],
      [noSnapshot(true), 'refuses reopen disputed'],
      [RELOAD, 'refuses reloading disputed'],
      [reloadEnded(false), 'refuses fetch disputed'],
      [repaired(), 'refuses fetch disputed'],
      [COPY, 'refuses fetch disputed copy', '+state-copied'],
      [loaded(true), 'refuses fetch', `-state-copied ${CLEARED} -state-overruled`],
      [repaired(), 'waits'],
      [leader(7), 'waits'],
      [leader(8), 'serves'],
    ],
  },
  'an overruled replica restarts as contested': {
    rows: [
      [{ type: 'overruled', isAboutContents: true }, 'waits', '+contents-contested +state-contested'],
      ['restart', 'waits disputed'],
    ],
  },
  'a state that the service has overruled stays so until a snapshot is loaded': {
    rows: [
      [{ type: 'service-overruled' }, 'waits', '+state-overruled +state-contested'],
      ['restart', 'waits'],
      [majority(9, true), 'waits'],
      [diverged(true), 'refuses fetch disputed'],
      [loaded(false), 'refuses fetch', `${CLEARED} -state-overruled`],
      ['restart', 'serves'],
    ],
  },
  'a snapshot does not end a contest that has no majority': {
    rows: [
      [contested(false), 'waits disputed', '!state-contested +state-contested'],
      [diverged(true), 'refuses fetch disputed'],
      [loaded(false), 'refuses fetch disputed'],
      [repaired(), 'waits disputed'],
      [majority(7, true), 'waits disputed'],
      [majority(8, true), 'serves', CLEARED],
    ],
  },
  'a copy remains one until a majority agrees': {
    rows: [
      [COPY, 'serves copy', '+state-copied'],
      [loaded(false), 'serves copy'],
      ['restart', 'serves copy'],
      [{ type: 'agreed', slot: 9, index: 20 }, 'serves', '-state-copied'],
    ],
  },
  'a log that has diverged is disputed until it is deleted': {
    rows: [
      [{ type: 'log-diverged', through: 6 }, 'serves disputed', '+log-diverged'],
      ['restart', 'serves disputed'],
      [{ type: 'diverged-log-deleted' }, 'serves', '-log-diverged'],
    ],
  },
  'a failed disk prevents an installation, but not a contest': {
    rows: [
      ['the disk fails', 'serves'],
      [COPY, 'serves', 'throws'],
      [{ type: 'log-diverged', through: 6 }, 'serves', 'throws'],
      [contested(false), 'waits disputed', '!state-contested !not-noted'],
    ],
  },
};

for (const [name, { startsWithLog, rows }] of Object.entries(SCENARIOS))
  test(name, async (t) => {
    const replica = new Replica(startsWithLog ? 4 : 0);
    for (const [position, [step, uses, effects = '']] of rows.entries()) {
      replica.perform(step);
      const found = [replica.describe(), replica.effects.splice(0).join(' ')];
      t.strictSame(found, [uses, effects], `row ${position + 1}`);
    }
  });

test('no order of events shares a disputed log, or lets a restart forget a contest or a copy', async (t) => {
  const steps: Step[] = [
    ...[true, false].flatMap((choice) => [
      failed(choice),
      diverged(choice),
      reloadEnded(choice),
      noSnapshot(choice),
      contested(choice),
      majority(9, choice),
      loaded(choice),
      { type: 'overruled', isAboutContents: choice } as const,
    ]),
    RELOAD,
    COPY,
    repaired(),
    leader(9),
    'restart',
  ];
  const first = new Replica(4);
  const reached = new Map([[first.key, first]]);
  const violations: string[] = [];
  for (const replica of reached.values()) {
    const { trust } = replica;
    const restarted = replica.fork();
    restarted.perform('restart');
    const isOpen = trust.contest !== null || trust.current.confirmation.type === 'overruled';
    if (
      (trust.divergence !== null && (trust.mayServe || trust.mayShareLog || trust.isLogConfirmed)) ||
      (isOpen && (trust.mayServe || trust.mayShareLog || restarted.trust.contest === null)) ||
      (trust.contest?.isAboutContents === true && restarted.trust.contest?.isAboutContents !== true) ||
      trust.isCopy !== restarted.trust.isCopy
    )
      violations.push(replica.key);
    for (const step of steps) {
      const next = replica.fork();
      next.perform(step);
      if (!reached.has(next.key)) reached.set(next.key, next);
    }
  }
  t.strictSame(violations, []);
  t.ok(reached.size > 100, `${reached.size} values of the table are reachable`);
});
