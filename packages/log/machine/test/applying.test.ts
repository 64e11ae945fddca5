/** A slot is applied to a machine, and the callers of this process get the outcomes of their commands. */
import { encodeBatch } from '@kvd/log-core';
import { encodeAs, MsgpackWriter } from '@kvd/protocol';
import { prepareValue } from '@kvd/protocol/machine';
import { test } from 'tap';
import { GroupQueue } from '../src/calls/group-queue.js';
import { SentGroups } from '../src/calls/sent-groups.js';
import { Rejection } from '../src/machine.js';
import type { MachineFiles } from '../src/ports.js';
import { SlotApplier } from '../src/state/slot-applier.js';
import { MachineDriver } from '../src/driver/machine-driver.js';
import { EMPTY_HEAD, Metadata } from '../src/metadata/metadata.js';
import { SESSION_IDLE_MS } from '../src/deduplication/sessions.js';
import { encodedGroupCodec } from '../src/wire.js';

/** A replica whose machine is a list. It returns the list itself, and rejects 'bad'. */
function replica(session = 'a', shouldYield = () => false) {
  const list: unknown[] = [];
  const apply = (command: unknown) => {
    if (command === 'bad') throw new Rejection('no');
    list.push(command);
    return list;
  };
  const driver = new MachineDriver({ apply, snapshot: () => [], restore() {} }, {} as MachineFiles);
  const metadata = new Metadata({ ...EMPTY_HEAD, version: 1 });
  const sent = new SentGroups(session.repeat(32));
  const applier = new SlotApplier({ metadata, driver, callers: sent, shouldYield });

  /** A command that is an array has an id first. */
  function submit(commands: readonly (string | [string, string])[], after = 0) {
    const queue = new GroupQueue(new MsgpackWriter());
    const promises = commands.map((each) => {
      const [id, command] = typeof each === 'string' ? ['', each] : each;
      return queue.add(id, prepareValue(command), 0, undefined).promise.catch(({ code }) => code);
    });
    const group = queue.shift(0, () => true);
    const { sequence } = sent.add(group, 0);
    const entry = encodeAs(encodedGroupCodec, {
      type: 'stamped-group',
      session: sent.session,
      sequence,
      after,
      commands: { count: commands.length, bytes: group.bytes },
      seenMs: metadata.head.clusterMs,
    });
    return { entry, outcomes: Promise.all(promises) };
  }

  function applySlot(commands: readonly Uint8Array[], { counter = 1, clusterMs = 0 } = {}) {
    const bytes = encodeBatch({ ballot: { counter, replicaId: 1 }, clusterMs, wallMs: 0, commands });
    const steps = applier.apply(metadata.head.slot + 1, { type: 'batch', bytes });
    for (let pauses = 0; ; pauses++) {
      const step = steps.next();
      if (step.done === true) return { results: step.value, pauses };
    }
  }
  return { list, metadata, sent, submit, applySlot };
}

test('each caller gets the result as it was after its own command, also if applying pauses', async (t) => {
  const { submit, applySlot, sent, metadata } = replica('a', () => true);
  const { entry, outcomes } = submit(['x', 'bad', 'y']);
  t.strictSame(applySlot([entry]), { results: [true], pauses: 3 });
  t.strictSame(await outcomes, [['x'], 'KVD_REJECTED', ['x', 'y']]);
  t.strictSame([metadata.head.index, sent.size, sent.commands], [3, 0, 0]);
});

test('a group is applied once, and only after the one that it follows', async (t) => {
  const { submit, applySlot, list } = replica();
  const first = submit(['x']).entry;
  const second = submit(['y'], 1).entry;
  t.strictSame(applySlot([second, first, first, second, second]).results, [false, true, true, true, true]);
  t.strictSame(list, ['x', 'y']);
});

test('a group that arrives after its session may have been forgotten is refused', async (t) => {
  const { submit, applySlot, list } = replica();
  t.strictSame(applySlot([submit(['x']).entry], { clusterMs: SESSION_IDLE_MS + 1 }).results, [false]);
  t.strictSame(list, []);
});

test('the batch of a superseded leader has no effect', async (t) => {
  const { submit, applySlot, list, metadata } = replica();
  applySlot([], { counter: 2 });
  t.strictSame(applySlot([submit(['x']).entry], { counter: 1 }).results, []);
  t.strictSame([list, metadata.head.slot], [[], 2]);
});

test('the retry of an id gets the first result and no index, and another command with that id is refused', async (t) => {
  const { submit, applySlot, metadata } = replica();
  const { entry, outcomes } = submit([['k', 'x'], 'y', ['k', 'x'], ['k', 'z']]);
  applySlot([entry]);
  t.strictSame(await outcomes, [['x'], ['x', 'y'], ['x'], 'KVD_IDEMPOTENCY_CONFLICT']);
  t.equal(metadata.head.index, 2);
});

test("another process's group with the same number settles nothing here", async (t) => {
  const [own, other] = [replica('a'), replica('b')];
  own.submit(['x']);
  own.applySlot([other.submit(['y']).entry]);
  t.equal(own.sent.commands, 1);
});

test("a peer's snapshot settles the groups that it covers, and leaves the later ones", async (t) => {
  const [behind, peer] = [replica('a'), replica('b')];
  const covered = behind.submit([['k', 'x'], 'y']);
  const later = behind.submit(['z'], 1);
  peer.applySlot([covered.entry]);
  behind.sent.onStateReplaced(peer.metadata, false);
  t.equal(behind.sent.commands, 1);
  t.match(
    behind.sent.withoutOutcome,
    [{ id: '' }],
    'a snapshot has only the outcomes of commands with an id',
  );
  behind.sent.withoutOutcome[0]?.resolve('searched');
  t.strictSame(await covered.outcomes, [['x'], 'searched']);
  behind.sent.onStateReplaced(peer.metadata, true);
  t.strictSame(await later.outcomes, ['KVD_UNAVAILABLE'], 'unless it may have forgotten the session');
});
