/** The steps by which an untrusted state is repaired. */
import { test } from 'tap';
import { logBaseOf } from '../src/log/log-head.js';
import { StateTrust } from '../src/state/state-trust.js';

const TRIAL_TICKS = 10;

function failed(hasPeer: boolean): StateTrust {
  const trust = new StateTrust(TRIAL_TICKS);
  trust.onFailure('a record is damaged', hasPeer);
  return trust;
}

function reload(trust: StateTrust, hasPeer: boolean): boolean {
  trust.onReloadBegun();
  return trust.onReloaded(hasPeer);
}

test('a state that failed is reloaded and trusted again', (t) => {
  const trust = failed(true);
  t.match(trust, { isTrusted: false, reason: 'a record is damaged', repair: { type: 'reload' } });
  t.equal(reload(trust, true), true);
  trust.onRepaired('reload');
  t.match(trust, { isTrusted: true, reason: '', repair: null });
  t.end();
});

test("a state that soon fails again is replaced by a peer's, if there is a peer", (t) => {
  for (const hasPeer of [true, false]) {
    const trust = failed(hasPeer);
    reload(trust, hasPeer);
    trust.onRepaired('reload');
    trust.tick();
    trust.onFailure('again', hasPeer);
    t.equal(reload(trust, hasPeer), !hasPeer, 'without a peer, its own disk is all it has');
    t.match(trust.repair, { type: hasPeer ? 'fetch' : 'reload' });
  }
  t.end();
});

test('a failure counts as the first one again after a healthy period or a snapshot from a peer', (t) => {
  const old = failed(true);
  reload(old, true);
  old.onRepaired('reload');
  for (let i = 0; i < TRIAL_TICKS; i += 1) old.tick();
  old.onFailure('much later', true);
  t.equal(reload(old, true), true);
  const fromPeer = failed(true);
  fromPeer.onRepaired('snapshot');
  fromPeer.onFailure('at once', true);
  t.equal(reload(fromPeer, true), true);
  t.end();
});

test('a state that a majority contradicts is fetched from a peer, and never trusted from disk', (t) => {
  const trust = new StateTrust(TRIAL_TICKS);
  trust.onDiverged('the majority disagrees', 2);
  t.same(trust.repair, { type: 'fetch', from: 2 });
  trust.onNoSnapshot(false);
  t.same(trust.repair, { type: 'fetch', from: null }, 'from another peer');
  trust.onNoSnapshot(true);
  t.match(trust.repair, { type: 'reload' }, 'after a failed write, the store has to be opened anew');
  t.equal(reload(trust, false), false);
  t.match(trust.repair, { type: 'fetch' });
  t.end();
});

test('if no peer has a snapshot, the state on disk is tried again', (t) => {
  const trust = failed(true);
  reload(trust, true);
  t.match(trust.repair, { type: 'fetch' }, 'it could not be read');
  trust.onNoSnapshot(false);
  t.equal(reload(trust, true), true);
  t.end();
});

test('a reload that is interrupted because the learner stops is repeated', (t) => {
  const trust = failed(true);
  trust.onReloadBegun();
  t.match(trust.repair, { type: 'reloading' });
  trust.onReloadInterrupted();
  t.match(trust.repair, { type: 'reload' });
  t.equal(reload(trust, true), true);
  t.end();
});

test('W2: a witness skips ahead only to a slot up to which all data voters hold the truncated log', (t) => {
  const configuration = {
    clusterId: 'c'.repeat(32),
    alpha: 8,
    replaces: 0,
    members: [],
    acceptQuorum: 0,
  };
  const history = { all: [{ slot: 1, configuration }], alpha: 8 };
  const baseSlot = (
    truncatedThrough: number,
    installedThrough: number,
    heldThrough: number,
    chosenThrough = 100,
  ): number | null =>
    logBaseOf({ truncatedThrough, installedThrough, chosenThrough }, history, heldThrough)?.slot ?? null;
  t.equal(baseSlot(0, 0, 100), null, 'nothing is cut');
  t.equal(baseSlot(50, 0, 0), 50, 'cut behind our own state');
  t.equal(baseSlot(50, 50, 40), null, 'cut by a snapshot, and not held by all');
  t.equal(baseSlot(50, 50, 60), 50, 'cut by a snapshot, and held by all');
  t.equal(
    baseSlot(50, 50, 60, 57),
    null,
    'it is less than alpha slots behind, so a new data voter may lack it',
  );
  t.equal(baseSlot(50, 50, 60, 58), 50, 'it is alpha slots behind');
  t.equal(baseSlot(60, 50, 40), 60, 'cut behind our own state since');
  const later = { ...configuration, replaces: 1 };
  const incomplete = { all: [{ slot: 48, configuration: later }], alpha: 8 };
  t.equal(
    logBaseOf({ truncatedThrough: 50, installedThrough: 0, chosenThrough: 100 }, incomplete, 0),
    null,
    'the configuration that governs the next slot is missing',
  );
  t.end();
});
