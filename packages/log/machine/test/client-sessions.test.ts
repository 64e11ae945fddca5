/** The limits of the clients' sessions, and what a snapshot keeps of them. */
import t from 'tap';
import { type ClientSession, ClientSessions } from '../src/deduplication/client-sessions.js';

const keyOf = (name: string): string => name.repeat(32);

function open(sessions: ClientSessions, name: string, nowMs = 0): ClientSession {
  sessions.open(keyOf(name), 'shop', nowMs);
  return sessions.withKey(keyOf(name)) as ClientSession;
}

/** Applies one call with a result of this size. Returns false if it is not admitted. */
function apply(
  sessions: ClientSessions,
  { key, number }: ClientSession,
  sequence: number,
  bytes = 1,
  acknowledged = 0,
): boolean {
  const group = {
    type: 'client-group',
    key,
    number,
    after: sequence - 1,
    acknowledged,
    through: sequence,
    sequences: [],
    commands: [],
  } as const;
  const session = sessions.admit(group, 0);
  if (session === null) return false;
  sessions.addResult(session, sequence, new Uint8Array(bytes).fill(sequence));
  sessions.finish(session, group);
  return true;
}

t.test('at the limit, only an idle session makes way, and it never returns', async (t) => {
  const sessions = new ClientSessions(2);
  const [a, b] = [open(sessions, 'a'), open(sessions, 'b')];
  apply(sessions, a, 1);
  t.notOk(sessions.open(keyOf('c'), 'shop', 60_000));
  t.ok(sessions.open(keyOf('c'), 'shop', 60_001));
  t.strictSame([a.hasEnded, b.hasEnded], [false, true]);
  t.ok(sessions.open(keyOf('b'), 'shop', 60_001));
  t.notOk(apply(sessions, b, 1), 'not even if its opening is in the log again');
});

t.test(
  'a caller that has taken all sessions leaves a reserve to the others, also after a snapshot',
  async (t) => {
    const sessions = new ClientSessions(100);
    const openMany = (table: ClientSessions, owner: string, digit: string): number =>
      Array.from({ length: 200 }, (_, n) => String(n).padStart(32, digit)).filter((key) =>
        table.open(key, owner, 0),
      ).length;
    t.equal(openMany(sessions, 'greedy', 'a'), 100);
    const copy = new ClientSessions(100);
    for (const block of sessions.capture()) copy.load(block);
    for (const table of [sessions, copy])
      t.strictSame(
        [openMany(table, 'greedy', 'b'), openMany(table, 'shop', 'c'), openMany(table, 'bank', 'd')],
        [0, 5, 3],
      );
  },
);

t.test('the session with the most bytes loses its results, and still knows its calls', async (t) => {
  const sessions = new ClientSessions(10, 10_000);
  const [modest, greedy] = [open(sessions, 'a'), open(sessions, 'b')];
  apply(sessions, modest, 1, 500);
  apply(sessions, greedy, 1, 9_500);
  t.match(greedy, { last: 1, forgottenThrough: 1, resultBytes: 0, hasEnded: false });
  t.equal(modest.resultOf(1)?.outcome.length, 500);
  apply(sessions, modest, 2, 1, 1);
  t.equal(modest.resultOf(1), undefined, 'an acknowledgment frees a result');
  sessions.expire(11, 10);
  t.strictSame([sessions.size, sessions.resultBytes], [0, 0]);
});

t.test('abandoned results make way before larger ones', async (t) => {
  const sessions = new ClientSessions(10, 10_000);
  const [gone, live] = [open(sessions, 'a'), open(sessions, 'b', 60_000)];
  sessions.addResult(gone, 1, new Uint8Array(500));
  sessions.addResult(live, 1, new Uint8Array(9_500));
  t.strictSame([gone.results.length, live.results.length], [0, 1]);
});

t.test('a snapshot keeps the sessions, their order and their results', async (t) => {
  const sessions = new ClientSessions();
  t.strictSame(sessions.capture(), [], 'release 0.10.0 can read a snapshot until a session is opened');
  const [a, b] = [open(sessions, 'a'), open(sessions, 'b')];
  for (const sequence of [1, 2, 3]) apply(sessions, b, sequence, 1024 * 1024);
  apply(sessions, a, 1);
  sessions.close(open(sessions, 'c'));
  const blocks = sessions.capture();
  t.ok(blocks.every(({ length }) => length < 2 * 1024 * 1024));
  const copy = new ClientSessions();
  for (const block of blocks) copy.load(block);
  t.ok(Buffer.concat(copy.capture()).equals(Buffer.concat(blocks)));
  t.strictSame([copy.lastNumber, copy.resultBytes, copy.get(b)?.last], [3, sessions.resultBytes, 3]);
});
