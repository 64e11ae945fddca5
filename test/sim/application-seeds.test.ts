/**
 * Tests the log with machines that are not kvd's: random runs must pass, and planted bugs must be found. KVD_TEST_SEED and
 * KVD_TEST_RUNS set the first seed, and the number of seeds for each machine.
 */
import type { TrustEvent } from '@kvd/log-core';
import type { MachineReplica, MachineState } from '@kvd/machine';
import {
  type Application,
  overrideProperty,
  PLANTED_BUGS,
  type ReplicaOverrides,
  runApplication,
  runRestoredDirectories,
  wrap,
} from '@kvd/sim';
import type { OrderedLogStore } from '@kvd/storage';
import { test } from 'tap';
import { scaled } from '../support/scale.js';
import { describeViolation, testPinnedBug } from '../support/pinned-bug.js';
import { firstSeed } from './support/first-seed.js';
import { deposit, HoldingLedger, Ledger, StoredLedger, TransactionalLedger } from './support/ledger.js';
import { say } from './support/say.js';
import { testRuns } from '../support/random.js';

const SEEDS = testRuns(scaled(6, 60));
const SEEDS_PER_BUG_MAX = 400;

const IN_MEMORY: Application = { machine: () => new Ledger(), command: deposit };
const STORED: Application = {
  machine: ({ storage }) => new StoredLedger(storage),
  command: deposit,
  usesStorage: true,
};

/** These have timers, a hash and a migration. */
const HOLDING: Application = { machine: () => new HoldingLedger(), command: deposit };
const HOLDING_STORED: Application = { ...STORED, machine: ({ storage }) => new HoldingLedger(storage) };

/** The new program drops the old rules as soon as any replica has applied a command of the new version. */
function upgrading(application: Application): Application {
  return {
    ...application,
    upgradesTo: 2,
    machine: (start) =>
      Object.assign(
        application.machine(start),
        start.isUpgraded ? { version: 2, oldestVersion: Math.max(1, start.appliedVersion) } : {},
      ),
  };
}

const APPLICATIONS = {
  'a machine in memory': IN_MEMORY,
  'a machine with storage of its own': STORED,
  'a machine with a hash': HOLDING,
  'a machine with a hash and storage': HOLDING_STORED,
  'a rolling upgrade in memory': upgrading(HOLDING),
  'a rolling upgrade with storage': upgrading(HOLDING_STORED),
  'a machine with transactions': { ...STORED, machine: ({ storage }) => new TransactionalLedger(storage) },
} satisfies Record<string, Application>;

for (const [position, [name, application]] of Object.entries(APPLICATIONS).entries())
  test(`random runs pass with ${name}`, async (t) => {
    const from = firstSeed() + position * SEEDS;
    const found: string[] = [];
    for (let seed = from; seed < from + SEEDS; seed++) {
      const { violation } = await runApplication(application, seed);
      if (violation !== null) found.push(`seed ${seed}: ${violation.rule}: ${violation.message}`);
    }
    say(`${name}: ${SEEDS} seeds from ${from}`);
    t.strictSame(found, []);
  });

test('random runs pass with directories that are restored from different moments', async (t) => {
  const from = firstSeed();
  const found: string[] = [];
  for (let seed = from; seed < from + SEEDS; seed++) {
    const { violation } = await runRestoredDirectories(seed);
    if (violation !== null) found.push(`seed ${seed}: ${violation.rule}: ${violation.message}`);
  }
  say(`restored directories: ${SEEDS} seeds from ${from}`);
  t.strictSame(found, []);
});

test('a founder that is removed at the founding is not chosen for its state', async (t) => {
  t.equal((await runApplication(HOLDING, 4321985370)).violation?.message, undefined);
});

test('a response that waits for a slot is sent when a snapshot covers it', async (t) => {
  t.equal((await runApplication(HOLDING, 4321982353)).violation?.message, undefined);
});

/** The seeds whose runs corrupt one state while another replica is down. */
const CONTESTS = { first: 9, step: 10 };

function finds(
  name: string,
  expected: RegExp,
  overrides: ReplicaOverrides,
  application: Application | 'restored directories' = IN_MEMORY,
  { first, step } = { first: 1, step: 1 },
): void {
  testPinnedBug('application', {
    name,
    search: { count: SEEDS_PER_BUG_MAX, first, step },
    expected,
    async run(seed) {
      const { violation } = await (application === 'restored directories'
        ? runRestoredDirectories(seed, { overrides })
        : runApplication(application, seed, { overrides }));
      return describeViolation(violation);
    },
  });
}

const PROTOCOL_BUGS = {
  'small-quorum-odd': /^quorum/,
  'forgotten-promise': /^(S2|ballot)/,
  'answer-before-sync': /^(S1|quorum)/,
  'long-cut': /^S9/,
  'read-without-round': /^linearizability/,
};
for (const [name, expected] of Object.entries(PROTOCOL_BUGS)) {
  finds(name, expected, { ...PLANTED_BUGS.find((bug) => bug.name === name), skipsBackgroundWork: false });
}

function inReplica(plant: (replica: MachineReplica) => unknown): ReplicaOverrides {
  return { machineReplica: (replica) => void plant(replica) };
}

function inState(plant: (state: MachineState) => unknown): ReplicaOverrides {
  return { machineReplica: ({ state }) => void (state !== null && plant(state)) };
}

/** Changes the events that reach the table of the state's trust. An event that becomes null is dropped. */
function alterTrustEvents({ log }: MachineReplica, alter: (event: TrustEvent) => TrustEvent | null): void {
  wrap(log.internals.stateManager.trust, 'dispatch', (dispatch) => (event) => {
    const altered = alter(event);
    if (altered !== null) dispatch(altered);
  });
}

/** Plants a bug in each metadata that a replica loads. */
function inMetadata(plant: (metadata: MachineState['metadata']) => unknown): ReplicaOverrides {
  const planted = new WeakSet();
  return inState((state) =>
    wrap(state, 'apply', (apply) => {
      if (!planted.has(state.metadata)) plant(state.metadata);
      planted.add(state.metadata);
      return apply;
    }),
  );
}

finds(
  'ids are forgotten',
  /^(exactly-once|command)/,
  inMetadata(({ ids }) => wrap(ids, 'get', () => () => null)),
);
// The second application may first be noticed as a command out of order, or by a reader whose index was rebuilt without the bug.
finds(
  'a resent group is applied again',
  /^(exactly-once|order)/,
  inMetadata(({ sessions }) =>
    wrap(
      sessions,
      'admit',
      (admit) =>
        (...group) =>
          admit(...group) === 'early' ? 'early' : 'new',
    ),
  ),
);
finds(
  'groups overtake each other',
  /^order/,
  inMetadata(({ sessions }) =>
    wrap(
      sessions,
      'admit',
      (admit) =>
        (group, ...times) =>
          admit(
            { ...group, session: group.session.slice(4) + String(group.sequence).padStart(4, '0'), after: 0 },
            ...times,
          ),
    ),
  ),
);
finds(
  "time follows the leader's clock backward",
  /^monotonic/,
  inState((state) =>
    wrap(state, 'apply', (apply) => (slot, value) => {
      const results = apply(slot, value);
      if (results !== null) state.metadata.head.timeMs = 0;
      return results;
    }),
  ),
);
finds(
  'a machine with storage is replayed from the beginning',
  /^S6/,
  inState(({ driver }) => Object.assign(driver, { index: 0 })),
  STORED,
);
finds(
  'a machine with storage gets ahead of the log',
  /durableIndex\(\) is/,
  inState((state) =>
    Object.defineProperty(state, 'persistsOnApply' satisfies keyof MachineState, { value: false }),
  ),
  STORED,
);
finds(
  'a new member replays commands of a dropped version',
  /oldestVersion/,
  inState(({ guard, initial }) => {
    wrap(guard, 'mayApply', () => () => true);
    overrideProperty(initial, 'isAwaited', () => false);
    wrap(initial, 'onFounders', () => () => true);
  }),
  upgrading(IN_MEMORY),
);

finds(
  'a restarted replica serves before its state is confirmed',
  /^S12/,
  inReplica(({ log }) => overrideProperty(log.internals.stateManager.trust, 'isConfirmed', () => true)),
  'restored directories',
);
finds(
  'the hash chain leaves out the commands',
  /^S12/,
  inMetadata((metadata) =>
    wrap(metadata, 'extendChain', (extend) => (slot) => extend(slot, { type: 'noop' })),
  ),
  'restored directories',
);
finds(
  "a wiped replica installs a removed member's snapshot",
  /oldestVersion/,
  inState(({ guard }) => wrap(guard, 'mayInstall', () => () => true)),
  upgrading(IN_MEMORY),
);
// The second application may first be noticed as a command out of order.
finds(
  'a group is applied although its session may have been forgotten',
  /^(exactly-once|order|entries)/,
  inMetadata(({ sessions }) =>
    wrap(
      sessions,
      'admit',
      (admit) =>
        (group, ...times) =>
          admit({ ...group, type: 'group' }, ...times),
    ),
  ),
);
finds(
  "time follows the leader's own clock",
  /^time|time of the log stands still/,
  inReplica(({ clock, log }) => wrap(clock, 'nowMs', () => () => log.internals.requests.wallMs)),
);
finds(
  'time stands still after a correction',
  /time of the log stands still/,
  inReplica(({ clock }) => wrap(clock, 'nowMs', () => () => 1_700_000_000_000)),
);
finds(
  'a reader gets a retry in place of a command',
  /^entries/,
  inState(({ commands }) =>
    wrap(
      commands,
      'add',
      (add) =>
        (applied, ...rest) =>
          add({ ...applied, skipped: applied.skipped.map((_, at) => at) }, ...rest),
    ),
  ),
);
finds(
  'a timer fires early',
  /^timer/,
  inState((state) =>
    wrap(state, 'nextTimer', (nextTimer) => () => {
      const timer = nextTimer();
      return timer && { ...timer, atMs: timer.atMs - 200 };
    }),
  ),
  HOLDING,
);
finds(
  'a task starts as soon as its replica leads',
  /^leader-task/,
  inReplica(({ service, log }) =>
    Object.defineProperty(service ?? {}, 'leaderTerm', {
      get: () => log.internals.node.leadingBallot?.counter ?? 0,
    }),
  ),
);
finds(
  'hash() is not compared',
  /state whose hash differs/,
  inState((state) => wrap(state, 'hashContents', () => () => ({ type: 'none' }))),
  HOLDING,
);
finds(
  'a copy of a state votes',
  /^S12: .* has the right state, and is overruled/,
  inReplica((replica) => alterTrustEvents(replica, (event) => (event.type === 'copy-begun' ? null : event))),
  HOLDING_STORED,
  CONTESTS,
);
finds(
  'every snapshot counts as agreed',
  /^S12: .* has the right state, and is overruled/,
  inReplica(({ log }) => wrap(log.internals.stateManager.trust, 'isAgreed', () => () => true)),
  HOLDING_STORED,
  CONTESTS,
);
finds(
  'agreement on the hash chain ends a contest about the contents',
  /^S12: .* serves its corrupt state again/,
  inReplica((replica) => {
    wrap(replica.log.internals.stateManager.trust, 'isDecisive', () => () => true);
    alterTrustEvents(replica, (event) =>
      event.type === 'matched-majority' ? { ...event, hasContents: true } : event,
    );
  }),
  HOLDING_STORED,
  CONTESTS,
);
finds(
  'a restart forgets that a contest is about the contents',
  /^S12: .* serves its corrupt state again/,
  inReplica(({ log: { internals } }) => {
    const { contest } = internals.stateManager.trust;
    if (contest !== null) Object.assign(contest, { isAboutContents: false });
  }),
  HOLDING_STORED,
  CONTESTS,
);
finds(
  'a copy never votes again',
  /still counts as a copy/,
  inReplica((replica) =>
    alterTrustEvents(replica, (event) => {
      if (event.type === 'agreed') return null;
      return event.type === 'snapshot-loaded' ? { ...event, isAgreed: false } : event;
    }),
  ),
);
finds(
  'a migration is missed',
  /^(migration|state|hash)/,
  inState(({ driver }) => wrap(driver, 'migrate', () => () => undefined)),
  upgrading(HOLDING_STORED),
);

// Outcomes (MACHINE.md). In every tenth seed, one machine gives a wrong outcome, and in a quarter of those it does so in a replay.

const findsWithWrongOutcome = (name: string, expected: RegExp, overrides: ReplicaOverrides): void =>
  finds(name, expected, overrides, IN_MEMORY, { first: 5, step: 20 });

findsWithWrongOutcome(
  'a difference in outcomes is ignored',
  /goes on after a wrong outcome/,
  inReplica(({ log }) => {
    wrap(log.internals.stateManager.divergence, 'onServiceDiverged', () => () => undefined);
  }),
);
findsWithWrongOutcome(
  'an archiver gets outcomes that are not agreed',
  /^archive: the archive has rejected/,
  inState(({ commands, outcomes }) =>
    wrap(
      commands,
      'recordsIn',
      (recordsIn) => async (range) =>
        (await recordsIn(range)).map((applied) => {
          const own = outcomes.votes.runsIn({ first: applied.firstIndex, end: applied.lastIndex + 1 });
          return { ...applied, outcomes: [...applied.outcomes, ...own] };
        }),
    ),
  ),
);
findsWithWrongOutcome(
  'a replica takes its own outcome for agreed',
  /^archive|goes on after a wrong outcome|^false-alarm/,
  inState(({ outcomes }) =>
    wrap(outcomes, 'record', (record) => (run) => {
      record(run);
      outcomes.agree(outcomes.votes, { first: run.firstIndex, end: run.firstIndex + run.count });
    }),
  ),
);
finds(
  'a replay is not compared with the recorded outcomes',
  /goes on after a wrong outcome/,
  inState(({ outcomes }) => {
    wrap(outcomes, 'record', (record) => (run) => {
      outcomes.agreed.delete({ first: run.firstIndex, end: run.firstIndex + run.count });
      record(run);
    });
  }),
  IN_MEMORY,
  { first: 15, step: 40 },
);

// A state that is rebuilt from the log after the power failure repeats its wrong outcome, and then the replica cannot start.
finds(
  'a power failure ends the repair of an overruled state',
  /goes on after a wrong outcome|^recovery: .* is not up/,
  inReplica((replica) =>
    alterTrustEvents(replica, (event) =>
      event.type === 'service-overruled' ? { type: 'overruled', isAboutContents: false } : event,
    ),
  ),
  STORED,
  { first: 5, step: 10 },
);
finds(
  'a replay is not compared with the agreed hash',
  /^S12: .* has not reproduced the agreed hash/,
  inState(({ agreedHash }) => wrap(agreedHash, 'contradictionOf', () => () => null)),
  HOLDING,
  { first: 35, step: 40 },
);

finds(
  'every founder continues from its own initial state',
  /^S12: .* another initial state/,
  inState(({ initial }) => wrap(initial, 'onFounders', () => () => true)),
  IN_MEMORY,
  { first: 11, step: 20 },
);

// History and its repair (WAL.md). Every tenth seed has bit rot, and in another tenth only one replica retains its commands.

const findsWithBitRot = (name: string, expected: RegExp, overrides: ReplicaOverrides): void =>
  finds(name, expected, overrides, IN_MEMORY, { first: 7, step: 10 });
const findsWithOneRetention = (name: string, expected: RegExp, overrides: ReplicaOverrides): void =>
  finds(name, expected, overrides, IN_MEMORY, { first: 3, step: 10 });

finds(
  'votes count as history',
  /^L9/,
  inReplica(({ log }) =>
    wrap(
      log.internals.stateManager.logKeeper.truncator,
      'markHistory',
      () => () => log.internals.ports.log.maintenance?.markHistory(log.heldSlots.chosenThrough),
    ),
  ),
);
finds('the database refers to an index that is not on disk yet', /^false-alarm/, {
  log: (log) =>
    void wrap(
      (log as OrderedLogStore).dependencies.walFiles,
      'writeEnd',
      (writeEnd) => (segment, offset, bytes, done) =>
        offset === 0
          ? writeEnd(segment, offset, bytes, done)
          : (log as OrderedLogStore).defer(() => done(null, undefined)),
    ),
});
findsWithBitRot(
  'only what a snapshot covers is history',
  /still counts slot \d+ as a vote/,
  inReplica(({ log: { internals } }) =>
    wrap(
      internals.stateManager.logKeeper.truncator,
      'historyBound',
      (bound) => () =>
        Math.min(bound(), internals.ports.state.durableThrough - internals.node.configurations.alpha),
    ),
  ),
);
findsWithBitRot(
  'an acceptor reports a damaged slot as empty',
  /^L9: .* as empty/,
  inReplica(({ log: { internals } }) =>
    wrap(internals.node.context.out, 'sendAfterPersist', (send) => (to, message) => {
      const slots = Array.from({ length: internals.node.chosenThrough }, (_, at) => at + 1);
      const damaged = slots.find((slot) => internals.repairer.isKnownDamaged(slot));
      send(to, message.type === 'promise' && damaged ? { ...message, chosenThrough: damaged - 1 } : message);
    }),
  ),
);
findsWithBitRot(
  'history is given up while a member is down',
  /^(L12|entries)/,
  inReplica(({ log: { internals } }) => {
    const { repairer } = internals;
    wrap(
      repairer,
      'holeThrough',
      (holeThrough) => (slot) => (repairer.awaitsRepair(slot) ? slot : holeThrough(slot)),
    );
  }),
);
findsWithOneRetention(
  'a snapshot deletes the history before it',
  /^L14/,
  inReplica(({ log }) =>
    wrap(log.internals.stateManager.logKeeper.truncator, 'keepsHistory', () => () => false),
  ),
);
findsWithBitRot(
  'a lost slot takes all earlier ones with it',
  /^L14/,
  inReplica(({ log: { internals } }) =>
    wrap(internals.stateManager.logKeeper.truncator, 'earlyBound', () => (safeThrough) => {
      const { lostThrough } = internals.repairer;
      return lostThrough <= safeThrough ? lostThrough : 0;
    }),
  ),
);
findsWithOneRetention('a gap is not recorded', /^(false-alarm|S9|recovery|entries)/, {
  log: (log) =>
    void wrap(
      log,
      'write',
      (write) =>
        ({ gaps: _gaps, ...batch }, done) =>
          write(batch, done),
    ),
});
findsWithBitRot(
  'unindexed slots are given up at once',
  /^entries: .* misses a command/,
  inState(({ commands }) => Object.defineProperty(commands, 'unindexed', { value: [] })),
);
findsWithBitRot(
  'nothing is scrubbed',
  /is still damaged/,
  inReplica(({ log }) => wrap(log.internals.scrubber, 'tick', () => () => undefined)),
);
// A replay is such a reader too.
findsWithBitRot(
  'a reader does not wait for a repair',
  /^entries: .* misses a command|is not up$/,
  inReplica(({ log: { internals } }) =>
    wrap(
      internals.repairer,
      'read',
      () =>
        (...read) =>
          internals.ports.log.read(...read),
    ),
  ),
);
