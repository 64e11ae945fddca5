/** Tests that the invariant checkers report violations, and nothing else. */
import type { Ballot, Configuration, Identity, SlotEntry, Persist, Value } from '@kvd/paxos';
import { CLUSTER_VERSION } from '@kvd/protocol';
import { encodeCommand, NO_ORIGIN } from '@kvd/store-protocol';
import { encodeBatch } from '@kvd/log-core';
import { test } from 'tap';
import { HistoryChecker } from '../src/checkers/history.js';
import { StateChecker } from '../src/checkers/state-machines.js';
import { ProtocolChecker } from '../src/checkers/protocol.js';
import { objects } from './support/objects.js';

const identity = (replicaId: number, life = 'a'): Identity => ({
  replicaId,
  incarnation: `${life}${replicaId}`.padEnd(32, '0'),
});
const ballot = (counter: number, replicaId = 1): Ballot => ({ counter, ...identity(replicaId) });
const NOOP: Value = { type: 'noop' };
const batch = (text: string): Value => ({ type: 'batch', bytes: Buffer.from(text) });
const entry = (slot: number, at: Ballot, value: Value): SlotEntry => ({
  slot,
  ballot: at,
  value,
  chosen: false,
});
const write = (...entries: SlotEntry[]): Persist => ({ entries });

/** Three replicas that bootstrapped a cluster in slot 1. */
function bootstrappedChecker(): ProtocolChecker {
  const votes = new ProtocolChecker();
  const configuration: Configuration = {
    clusterId: 'c'.repeat(32),
    alpha: 8,
    replaces: 0,
    members: [1, 2, 3].map((id) => ({ ...identity(id), role: 'voter', address: `host:${id}` })),
    acceptQuorum: 0,
    level: CLUSTER_VERSION,
  };
  for (const id of [1, 2, 3])
    votes.onWritten(identity(id), write(entry(1, ballot(1), { type: 'configuration', configuration })), 0);
  return votes;
}

test('a value is chosen when a majority of the configured incarnations has it on disk', (t) => {
  const votes = bootstrappedChecker();
  t.ok(votes.isBootstrapped);
  votes.onWritten(identity(1), write(entry(2, ballot(1), batch('x'))), 0);
  votes.onWritten(identity(2, 'wiped'), write(entry(2, ballot(1), batch('x'))), 0);
  objects(t, 'quorum', () => votes.onApplied(identity(1), 2, batch('x')), 'a wiped replica does not count');
  votes.onWritten(identity(1), write(entry(2, ballot(1), batch('x'))), 0);
  t.throws(() => votes.onApplied(identity(1), 2, batch('x')), /no quorum/, 'a repeated vote counts once');
  votes.onWritten(identity(3), write(entry(2, ballot(1), batch('x'))), 0);
  votes.onApplied(identity(1), 2, batch('x'));
  t.throws(() => votes.onApplied(identity(2), 2, batch('y')), /, but .* was chosen/);
  t.end();
});

test('a slot has one chosen value, and a ballot has one value in a slot', (t) => {
  const votes = bootstrappedChecker();
  for (const id of [1, 2]) votes.onWritten(identity(id), write(entry(2, ballot(1), batch('x'))), 0);
  votes.onWritten(identity(3), write(entry(2, ballot(2, 3), batch('y'))), 0);
  t.throws(
    () => votes.onWritten(identity(2), write(entry(2, ballot(2, 3), batch('y'))), 0),
    'a second value got a quorum',
  );
  objects(t, 'S4', () => votes.onWritten(identity(2), write(entry(2, ballot(2, 3), NOOP)), 0));
  t.end();
});

test('a promise that was sent is on disk, binds its replica and survives a restart', (t) => {
  const votes = bootstrappedChecker();
  const promise = (at: Ballot) =>
    ({
      type: 'promise',
      ballot: at,
      fromSlot: 2,
      throughSlot: null,
      accepted: [],
      chosenThrough: 1,
    }) as const;
  objects(t, 'S1', () => votes.onSent(identity(2), 1, promise(ballot(5))), 'not on disk');
  votes.onWritten(identity(2), { entries: [], promised: ballot(5) }, 0);
  votes.onSent(identity(2), 1, promise(ballot(5)));
  objects(t, 'S2', () => votes.onWritten(identity(2), write(entry(2, ballot(4), NOOP)), 0));
  objects(t, 'S2', () => votes.onWritten(identity(2), { entries: [], promised: ballot(3) }, 0));
  const reopened = {
    identity: identity(2),
    writeNumber: 3,
    chosenThrough: 0,
    truncatedThrough: 0,
    configurations: [],
    accepted: [],
  };
  votes.onOpened({ ...reopened, promised: ballot(5) });
  objects(t, 'S2', () => votes.onOpened({ ...reopened, promised: ballot(4) }));
  t.end();
});

test('an accepted message is sent only after the vote is on disk', (t) => {
  const votes = bootstrappedChecker();
  const accepted = { type: 'accepted', ballot: ballot(1), slots: [2] } as const;
  objects(t, 'S1', () => votes.onSent(identity(2), 1, accepted));
  votes.onWritten(identity(2), write(entry(2, ballot(1), NOOP)), 0);
  votes.onSent(identity(2), 1, accepted);
  t.end();
});

test('two processes never use the same ballot', (t) => {
  const votes = bootstrappedChecker();
  votes.onWritten(identity(1), { entries: [], promised: ballot(7) }, 0);
  const prepare = { type: 'prepare', ballot: ballot(7), fromSlot: 2 } as const;
  votes.onSent(identity(1), 1, prepare);
  votes.onSent(identity(1), 1, prepare);
  objects(t, 'ballot', () => votes.onSent(identity(1), 2, prepare));
  t.end();
});

test('a replica knows the founding configuration once it has recorded slot 1 as chosen', (t) => {
  const votes = bootstrappedChecker();
  t.notOk(votes.knowsBootstrap(identity(2)), 'accepting slot 1 is not enough');
  knows(votes, 2, 1);
  t.ok(votes.knowsBootstrap(identity(2)));
  t.end();
});

test('a replica persists the configurations of the slots that it has recorded as chosen', (t) => {
  const votes = bootstrappedChecker();
  objects(t, 'S9', () => votes.onWritten(identity(2), { entries: [], chosenThrough: 1 }, 0));
  knows(votes, 2, 1);
  const loaded = {
    durableThrough: 1,
    appliedThrough: 1,
    configurations: [...votes.chain.governingFrom(1, 1)],
  };
  votes.onLoaded(identity(2), loaded);
  objects(t, 'S9', () => votes.onLoaded(identity(2), { ...loaded, configurations: [] }));
  t.end();
});

test("a log is not truncated beyond the state's durable slot", (t) => {
  const votes = bootstrappedChecker();
  votes.onWritten(identity(1), { entries: [], truncatedThrough: 4 }, 4);
  objects(t, 'S9', () => votes.onWritten(identity(1), { entries: [], truncatedThrough: 6 }, 5));
  t.end();
});

test('a snapshot is not installed if the log no longer reaches back to it', (t) => {
  const votes = bootstrappedChecker();
  votes.onWritten(identity(1), { entries: [], truncatedThrough: 4 }, 4);
  votes.onInstalled(identity(1), 4);
  objects(t, 'S9', () => votes.onInstalled(identity(1), 3));
  t.end();
});

/**
 * Chooses no-ops before `slot`, and in it a configuration that replaces the initial one, by the votes of
 * replicas 1 and 2.
 */
function reconfigured(votes: ProtocolChecker, slot: number, members: Configuration['members']): void {
  const configuration: Configuration = {
    clusterId: 'c'.repeat(32),
    alpha: 8,
    replaces: 1,
    members,
    acceptQuorum: 0,
  };
  for (let next = 2; next < slot; next++) accepted(votes, [1, 2], next, NOOP);
  accepted(votes, [1, 2], slot, { type: 'configuration', configuration });
}

function accepted(votes: ProtocolChecker, ids: readonly number[], slot: number, value: Value): void {
  for (const id of ids) votes.onWritten(identity(id), write(entry(slot, ballot(1), value)), 0);
}

/** The replica records the slots through `chosenThrough` as chosen, with their configurations. */
function knows(votes: ProtocolChecker, id: number, chosenThrough: number, life = 'a'): void {
  const configurations = [...votes.chain.governingFrom(1, chosenThrough)];
  votes.onWritten(identity(id, life), { entries: [], chosenThrough, configurations }, 0);
}

const voter = (id: number, life = 'a') =>
  ({ ...identity(id, life), role: 'voter', address: `host:${id}` }) as const;
const witness = (id: number) => ({ ...voter(id), role: 'witness' }) as const;

test('a configuration takes effect alpha slots after its own, and its voters count only in the slots that it governs', (t) => {
  const votes = bootstrappedChecker();
  reconfigured(votes, 2, [voter(1), voter(2)]);
  for (let slot = 3; slot <= 9; slot++) accepted(votes, [1, 3], slot, NOOP);
  votes.onApplied(identity(1), 9, NOOP);
  accepted(votes, [1, 3], 10, NOOP);
  objects(t, 'quorum', () => votes.onApplied(identity(1), 10, NOOP), 'a removed replica does not count');
  objects(t, 'quorum', () => knows(votes, 3, 10), 'and no replica may record the slot as chosen');
  accepted(votes, [2], 10, NOOP);
  votes.onApplied(identity(1), 10, NOOP);
  t.end();
});

test('a truncation counts if a start finds it on disk, although its write was reported as failed', (t) => {
  const reopen = (truncatedThrough: number): void => {
    const votes = bootstrappedChecker();
    reconfigured(votes, 2, [voter(1), voter(2)]);
    for (let slot = 3; slot <= 10; slot++) accepted(votes, [1, 2], slot, NOOP);
    knows(votes, 1, 10);
    votes.onOpened({
      identity: identity(1),
      writeNumber: 12,
      promised: ballot(1),
      chosenThrough: 10,
      truncatedThrough,
      configurations: [...votes.chain.governingFrom(10, 10)],
      accepted: [],
    });
    votes.onWritten(identity(1), write(), 10);
  };
  t.doesNotThrow(() => reopen(9));
  objects(t, 'S9', () => reopen(8), 'slot 9 needs the first configuration');
  t.end();
});

test('no replica votes in a slot whose configuration cannot be known yet', (t) => {
  const votes = bootstrappedChecker();
  accepted(votes, [1], 9, NOOP);
  objects(t, 'S11', () => accepted(votes, [1], 10, NOOP), 'slot 2 is not chosen');
  t.end();
});

test('a value that is recorded as chosen is the one that was chosen in its slot', (t) => {
  const votes = bootstrappedChecker();
  accepted(votes, [1, 2], 2, NOOP);
  const wrong = { ...entry(2, ballot(1), batch('x')), chosen: true };
  objects(t, 'agreement', () => votes.onWritten(identity(3), write(wrong), 0));
  t.end();
});

test('a new voter holds what was known as chosen when its directory was formatted', (t) => {
  const late = bootstrappedChecker();
  accepted(late, [1, 2], 2, NOOP);
  accepted(late, [1, 2], 3, NOOP);
  knows(late, 1, 3);
  knows(late, 3, 2, 'b');
  objects(t, 'caught-up', () => reconfigured(late, 4, [voter(1), voter(2), voter(3, 'b')]));
  const intime = bootstrappedChecker();
  accepted(intime, [1, 2], 2, NOOP);
  accepted(intime, [1, 2], 3, NOOP);
  knows(intime, 1, 3);
  knows(intime, 3, 3, 'b');
  reconfigured(intime, 4, [voter(1), voter(2), voter(3, 'b')]);
  t.equal(intime.chain.latest?.slot, 4);
  t.end();
});

test('a replica campaigns only if it was a voter, or if it knows no configuration yet', (t) => {
  const votes = bootstrappedChecker();
  const probe = { type: 'probe', attempt: 1, ballot: ballot(9, 3) } as const;
  votes.onSent(identity(3, 'b'), 1, probe);
  knows(votes, 3, 1, 'b');
  objects(t, 'S5', () => votes.onSent(identity(3, 'b'), 1, probe));
  votes.onSent(identity(3), 1, probe);
  t.end();
});

test('with a witness, no log is truncated beyond what a data voter holds', (t) => {
  const votes = new ProtocolChecker([3]);
  const configuration: Configuration = {
    clusterId: 'c'.repeat(32),
    alpha: 8,
    replaces: 0,
    members: [voter(1), voter(2), witness(3)],
    acceptQuorum: 0,
  };
  accepted(votes, [1, 2, 3], 1, { type: 'configuration', configuration });
  for (let slot = 2; slot <= 6; slot++) accepted(votes, [1, 3], slot, NOOP);
  for (const id of [1, 3]) knows(votes, id, 6);
  knows(votes, 2, 1);
  const cut = (id: number, truncatedThrough: number, installedThrough = 0) =>
    votes.onWritten(identity(id), { entries: [], truncatedThrough, installedThrough }, 6);
  cut(3, 1);
  objects(t, 'W1', () => cut(3, 4), 'a witness');
  objects(t, 'W1', () => cut(1, 4), 'a data replica, which a witness may follow');
  cut(1, 5, 5);
  objects(t, 'W1', () => cut(3, 5, 5), 'a witness that skips slots has no state in their place');
  t.end();
});

test('a membership change is complete when a prepare quorum has recorded every slot before it as chosen', (t) => {
  const votes = bootstrappedChecker();
  reconfigured(votes, 2, [voter(1), voter(2)]);
  const isAlive = (): boolean => true;
  for (let slot = 3; slot <= 9; slot++) accepted(votes, [1, 2], slot, NOOP);
  t.equal(votes.members.constrainingConfigurations(isAlive).length, 2, 'holding the values is not enough');
  knows(votes, 1, 9);
  t.equal(votes.members.constrainingConfigurations(isAlive).length, 2);
  knows(votes, 2, 9);
  t.equal(
    votes.members.constrainingConfigurations(({ replicaId }) => replicaId === 1).length,
    2,
    'a lost disk does not count',
  );
  t.equal(votes.members.constrainingConfigurations(isAlive).length, 1);
  t.equal(
    votes.members.constrainingConfigurations(() => false).length,
    1,
    'a change that was done stays done',
  );
  t.end();
});

const after = (appliedThrough: number, stateHash: string) => ({
  appliedThrough,
  stateHash,
  revision: 1,
  compactRevision: 0,
  compactRevisionOf: () => 0,
  authReport: () => ({ enabled: false, name: '', admin: false, tokens: [] }),
  clusterMs: 0,
});

test('replicas must agree on the results and the state of a slot, also after a snapshot', (t) => {
  const states = new StateChecker(() => 100, 1);
  states.onApplied(identity(1), 5, NOOP, [], after(5, 'h'));
  states.onApplied(identity(2), 5, NOOP, [], after(5, 'h'));
  objects(t, 'S12', () => states.onApplied(identity(3), 5, NOOP, [], after(5, 'other')));
  objects(t, 'S6', () => states.onApplied(identity(3), 5, NOOP, [{ type: 'done' }], after(5, 'h')));
  states.onLoaded(identity(3), after(5, 'h'));
  objects(t, 'S10', () => states.onLoaded(identity(3), after(5, 'other')));
  t.end();
});

test('a mutation with a sequence number has only one result, and cluster time does not run ahead', (t) => {
  const origin = { session: 65_536, sequence: 1, lowestUnanswered: 1 };
  const command = encodeCommand({ type: 'put', origin, key: Buffer.from('k'), value: Buffer.from('v') });
  const bare = encodeCommand({
    type: 'put',
    origin: NO_ORIGIN,
    key: Buffer.from('k'),
    value: Buffer.from('v'),
  });
  const holding = (...commands: Uint8Array[]): Value => ({
    type: 'batch',
    bytes: encodeBatch({ ballot: { counter: 1, replicaId: 1 }, clusterMs: 0, wallMs: 0, commands }),
  });
  const states = new StateChecker(() => 100, 1);
  states.onApplied(identity(1), 2, holding(command), [{ type: 'put', revision: 1 }], after(2, 'a'));
  states.onApplied(identity(1), 3, holding(command), [{ type: 'put', revision: 1 }], after(3, 'b'));
  states.onApplied(identity(1), 4, holding(bare), [{ type: 'put', revision: 2 }], after(4, 'c'));
  states.onApplied(identity(1), 5, holding(bare), [{ type: 'put', revision: 3 }], after(5, 'd'));
  objects(t, 'exactly-once', () =>
    states.onApplied(identity(1), 6, holding(command), [{ type: 'put', revision: 4 }], after(6, 'e')),
  );
  const late = { ...after(7, 'f'), clusterMs: 200 };
  objects(t, 'cluster-time', () =>
    states.onApplied(identity(1), 7, holding(bare), [{ type: 'put', revision: 5 }], late),
  );
  t.end();
});

/**
 * Builds a history from one tuple per operation: its kind, its key, the value written or read, its revision, its
 * outcome, and for a read the revision that wrote the value.
 */
function historyOf(
  ...told: (readonly [
    'put' | 'get' | 'delete',
    string,
    string | null,
    number,
    ('ok' | 'failed' | 'unknown')?,
    number?,
  ])[]
): HistoryChecker {
  let now = 0;
  const history = new HistoryChecker(() => now++);
  told.forEach(([kind, key, value, revision, outcome = 'ok', modRevision = revision], index) => {
    const bytes = { key: Buffer.from(key), value: Buffer.from(value ?? '') };
    const entry = value === null ? null : { ...bytes, createRevision: 1, modRevision, version: 1, lease: 0 };
    const answers = {
      put: { type: 'result', result: { type: 'put', revision } },
      delete: { type: 'result', result: { type: 'deleted', revision, deleted: 1 } },
      get: { type: 'entry', revision, entry },
    } as const;
    const end = history.begin(index, 0, { kind, keys: [key], ...(kind === 'put' && { value: value ?? '' }) });
    end(outcome, outcome === 'ok' ? answers[kind] : null);
  });
  return history;
}

/** Some rules are already checked while the history is built. */
const judge =
  (...told: Parameters<typeof historyOf>) =>
  () =>
    historyOf(...told).check([]);

test('a linearizable history passes', (t) => {
  t.doesNotThrow(
    judge(['put', 'a', '1', 1], ['get', 'a', '1', 1], ['delete', 'a', null, 2], ['get', 'a', null, 2]),
  );
  t.doesNotThrow(judge(['put', 'a', '1', 0, 'unknown'], ['get', 'a', null, 0], ['get', 'a', '1', 1]));
  t.end();
});

test('a history that is not linearizable fails', (t) => {
  t.throws(judge(['put', 'a', '1', 1], ['get', 'a', null, 0]), /comes before/, 'a stale read');
  objects(t, 'linearizability', judge(['put', 'a', '1', 1], ['get', 'a', null, 1]), 'a lost write');
  t.throws(judge(['put', 'a', '1', 0, 'failed'], ['get', 'a', '1', 1]), /definitely failed/);
  objects(t, 'linearizability', judge(['get', 'a', '7', 1]));
  t.throws(judge(['put', 'a', '1', 2], ['put', 'b', '2', 2]), /comes before/, 'a revision used twice');
  objects(
    t,
    'linearizability',
    judge(['put', 'a', '1', 1], ['put', 'a', '2', 2], ['get', 'a', '1', 2, 'ok', 1]),
  );
  t.throws(judge(['put', 'a', '1', 1], ['get', 'a', '1', 2, 'ok', 2]), /revision 2|twice/, 'applied twice');
  const history = new HistoryChecker(() => 0);
  const begin = (value: string) => history.begin(0, 0, { kind: 'put', keys: [value], value });
  const [first, second, third] = [begin('a'), begin('b'), begin('c')];
  const done = { type: 'result', result: { type: 'put', revision: 1 } } as const;
  first('ok', done);
  t.throws(() => second('ok', done), /has the same revision/, 'two at once with one revision');
  objects(t, 'answers', () => third('ok', { type: 'entry', revision: 1, entry: null }));
  t.end();
});

test('the history checker finds violations without trusting revisions', (t) => {
  const stale = historyOf(['put', 'a', '1', 1], ['put', 'a', '2', 2], ['get', 'a', '1', 2, 'ok', 1]);
  objects(t, 'linearizability', () => stale.check([]));
  const lost = historyOf(['put', 'a', '1', 1]);
  const finals = [{ replica: '1', key: 'a', value: null }];
  objects(t, 'lost-write', () => lost.check(finals));
  t.end();
});
