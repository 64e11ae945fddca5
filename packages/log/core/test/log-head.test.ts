/** The slot to which a witness may skip ahead. */
import { test } from 'tap';
import { logBaseOf } from '../src/log/log-head.js';

test('W2: a witness skips ahead only to a slot up to which all data voters hold the truncated log', (t) => {
  const configuration = {
    clusterId: 'c'.repeat(32),
    alpha: 8,
    replaces: 0,
    members: [],
    acceptQuorum: 0,
  };
  const sequence = { all: [{ slot: 1, configuration }], alpha: 8 };
  const baseSlot = (
    truncatedThrough: number,
    installedThrough: number,
    heldThrough: number,
    chosenThrough = 100,
  ): number | null =>
    logBaseOf({ truncatedThrough, installedThrough, chosenThrough }, sequence, heldThrough)?.slot ?? null;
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
