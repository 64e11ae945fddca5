/** The small components of the log, each on its own. */
import {
  type Envelope,
  type Message,
  type Persist,
  type RecoveredLog,
  type ReplicaId,
  ZERO_BALLOT,
} from '@kvd/paxos';
import { test } from 'tap';
import type { LogStore } from '../src/index.js';
import { CatchUpServer } from '../src/log/catch-up.js';
import { ClusterClock } from '../src/time/cluster-clock.js';
import { LogDriver } from '../src/log/log-driver.js';
import { LogWindow } from '../src/log/log-window.js';
import { SnapshotReceiver } from '../src/state/snapshot-receiver.js';
import { ForwardDeduplicator } from '../src/requests/forward-deduplicator.js';

test('cluster time advances by at most one election timeout per confirmed round', (t) => {
  const clock = new ClusterClock(20, 100);
  clock.startLeadership({ counter: 1, replicaId: 1 }, 5000);
  clock.tick(0);
  t.equal(clock.read(5000), 5000, 'without a confirmed round it stands still');
  for (let i = 0; i < 50; i++) clock.tick(1);
  t.equal(clock.read(5000), 5100, 'one round is worth 100 ms however many ticks follow');
  clock.tick(2);
  t.equal(clock.read(5000), 5120);
  t.equal(clock.read(9000), 9000, 'it never runs behind the state');
  t.end();
});

test("a new leadership starts at the state's cluster time, with no allowance to advance it", (t) => {
  const clock = new ClusterClock(20, 100);
  const ballot = (counter: number) => ({ counter, replicaId: 1 });
  clock.startLeadership(ballot(1), 0);
  clock.tick(1);
  clock.startLeadership(ballot(2), 700);
  clock.tick(0);
  t.equal(clock.read(700), 700);
  // The replica led alone through an idle period. Meanwhile another leader took over at time 700, and granted leases
  // based on that time.
  for (let round = 1; round <= 100; round++) clock.tick(round);
  clock.startLeadership(ballot(2), 750);
  t.equal(clock.read(750), 2700, 'it is the same leadership');
  clock.startLeadership(ballot(3), 750);
  t.equal(clock.read(750), 750, 'time that was in no batch is forgotten');
  t.end();
});

test('the retained log of applied slots is limited by slot count and by bytes', (t) => {
  const small = new LogWindow(1_000, 1_000_000);
  for (let slot = 1; slot <= 5_000; slot++) small.onApplied(slot, 10);
  t.equal(small.truncatableThrough(5_000), 4_000, 'a thousand slots stay');
  t.equal(small.truncatableThrough(4_500), 3_840, 'beyond the bound, no slot is kept for a late flush');
  const large = new LogWindow(1_000, 1_000_000);
  for (let slot = 1; slot <= 50; slot++) large.onApplied(slot, 100_000);
  t.equal(large.truncatableThrough(50), 40, 'ten large ones fill it');
  t.equal(large.truncatableThrough(20), 20, 'slots that are not durable always stay');
  large.onApplied(900, 100_000);
  t.equal(large.truncatableThrough(900), 40, 'after a snapshot it knows nothing yet');
  t.end();
});

const RECOVERED: RecoveredLog = {
  identity: { replicaId: 1, incarnation: 'a'.repeat(32) },
  writeNumber: 7,
  promised: ZERO_BALLOT,
  chosenThrough: 0,
  truncatedThrough: 0,
  configurations: [],
  accepted: [],
};

/** A mock log whose writes complete only when the test calls `complete`. */
function heldLog(): {
  log: LogStore;
  writes: Persist[];
  complete: (error: Error | null) => void;
  reloads: () => number;
} {
  const writes: Persist[] = [];
  let done: ((error: Error | null, writeNumber: number) => void) | null = null;
  let writeNumber = 7;
  let reloads = 0;
  const log: LogStore = {
    recovered: RECOVERED,
    write: (batch, then) => {
      writes.push(batch);
      done = then;
    },
    read: () => undefined,
    reload: (then) => {
      reloads += 1;
      then(null, { ...RECOVERED, writeNumber });
    },
    close: () => undefined,
  };
  const complete = (error: Error | null): void => {
    const then = done;
    done = null;
    if (!error) writeNumber += 1;
    then?.(error, writeNumber);
  };
  return { log, writes, complete, reloads: () => reloads };
}

const PROMISE: Envelope = {
  to: [2],
  message: {
    type: 'promise',
    ballot: { counter: 1, replicaId: 2, incarnation: 'b'.repeat(32) },
    fromSlot: 1,
    throughSlot: null,
    accepted: [],
    chosenThrough: 0,
  },
};
const PREPARE: Envelope = {
  to: [2],
  message: {
    type: 'prepare',
    ballot: { counter: 1, replicaId: 1, incarnation: 'a'.repeat(32) },
    fromSlot: 1,
  },
};

function driverOf(log: LogStore): { driver: LogDriver; left: string[]; failures: string[] } {
  const left: string[] = [];
  const failures: string[] = [];
  const driver = new LogDriver(log, {
    onPersisted: (_writeNumber, after) => left.push(...after.map(({ message }) => message.type)),
    onLogFailure: (error) => failures.push(error.message),
  });
  return { driver, left, failures };
}

test('S1: a message that depends on a write is sent only after the write completes', (t) => {
  const { log, complete } = heldLog();
  const { driver, left } = driverOf(log);
  driver.write({ entries: [] }, [PROMISE]);
  t.same(left, []);
  complete(null);
  t.same(left, ['promise']);
  t.equal(driver.writeNumber, 8);
  t.end();
});

test('after a failed write, no message that depended on it is sent', (t) => {
  const { log, complete } = heldLog();
  const { driver, left, failures } = driverOf(log);
  driver.write({ entries: [] }, [PROMISE]);
  complete(new Error('no space'));
  t.same(left, []);
  t.same(failures, ['no space']);
  t.ok(driver.hasFailed);
  t.end();
});

test('a peer is directed to a snapshot for unreadable slots, but not while the log is down', (t) => {
  const reads: ((error: Error | null, entries: []) => void)[] = [];
  const { log: held } = heldLog();
  let reloadError: Error | null = null;
  const log: LogStore = {
    ...held,
    recovered: { ...RECOVERED, chosenThrough: 9 },
    read: (_from, _through, _bytesMax, done) => reads.push(done),
    reload: (done) => done(reloadError, { ...RECOVERED, chosenThrough: 9 }),
  };
  const { driver } = driverOf(log);
  const sent: Message[] = [];
  const catchUp = new CatchUpServer(log, driver, () => 9, {
    send: (_to, message) => sent.push(message),
    persistChosenThrough: () => undefined,
    onReadFailure: () => undefined,
  });
  const answerTo = (error: Error): Message | undefined => {
    catchUp.serve(2, 1, 9);
    reads.pop()?.(error, []);
    return sent.pop();
  };
  t.match(answerTo(new Error('slot 3 is missing')), { type: 'cut', cutThrough: 1 });
  catchUp.serve(2, 1, 9);
  reloadError = new Error('no space left on device');
  driver.reload(() => undefined);
  reads.pop()?.(new Error('the log is closed'), []);
  t.match(sent, [{ type: 'chosen', entries: [] }]);
  t.end();
});

test('an acceptor killed while its promise is being written does not send the promise', (t) => {
  const { log, complete, reloads } = heldLog();
  const { driver, left } = driverOf(log);
  driver.write({ entries: [] }, [PROMISE, PREPARE]);
  driver.dropRole('acceptor');
  let reloaded = false;
  driver.reload(() => {
    reloaded = true;
  });
  t.equal(reloads(), 0, 'the log is read only after the write under way');
  complete(null);
  t.ok(reloaded);
  t.same(left, [], 'nor does the proposer use a ballot that only that promise put on disk');
  t.end();
});

/** A snapshot receiver whose sender never responds. `asked` records the peer of each fetch request. */
function receiverOfNothing(): { receiver: SnapshotReceiver; asked: ReplicaId[]; aborted: () => number } {
  const asked: ReplicaId[] = [];
  let aborted = 0;
  const installer = { write: () => undefined, finish: () => undefined, abort: () => undefined };
  const receiver = new SnapshotReceiver(
    { createInstaller: () => installer },
    10,
    600,
    {
      send: (to, message) => void (message.type === 'snapshot-fetch' && asked.push(to)),
      isConnected: () => true,
      whyUnwanted: () => '',
      delaysInstall: () => false,
      beforeInstall: () => '',
      divergence: () => null,
      onStored: () => undefined,
      onInstalled: () => undefined,
      onRefused: () => undefined,
      onAborted: () => void (aborted += 1),
    },
    false,
  );
  return { receiver, asked, aborted: () => aborted };
}

test('a peer that sends no snapshot does not increase the timeout for the next peer', (t) => {
  const { receiver, asked, aborted } = receiverOfNothing();
  receiver.start(2);
  while (aborted() === 0) receiver.tick();
  receiver.start(3);
  for (let tick = 0; tick < 10; tick++) receiver.tick();
  t.same(asked.slice(-2), [3, 3]);
  t.end();
});

test('a snapshot transfer is aborted if the peer sends long messages but no snapshot', (t) => {
  const { receiver, aborted } = receiverOfNothing();
  receiver.start(2);
  for (let tick = 0; tick < 1_000; tick++) {
    if (tick % 10 === 0) receiver.onPartialFrame(2);
    receiver.tick();
  }
  t.equal(aborted(), 1);
  t.end();
});

test('a forwarded request is accepted only once, whatever arrived in between', (t) => {
  const taken = new ForwardDeduplicator();
  const first = 2 ** 48 - 5;
  for (let id = first; id < first + 600; id++) t.ok(taken.recordIfNew(2, id), `number ${id}`);
  for (let id = first; id < first + 600; id++) t.notOk(taken.recordIfNew(2, id), `number ${id} again`);
  t.ok(taken.recordIfNew(3, first), 'another replica has numbers of its own');
  t.ok(taken.recordIfNew(2, 7), 'and so has another life of the same one');
  t.notOk(taken.recordIfNew(2, 7));
  t.ok(taken.recordIfNew(2, first + 600), 'late ones are taken as well');
  t.end();
});
