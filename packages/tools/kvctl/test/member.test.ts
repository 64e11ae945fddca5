/**
 * Tests `kvctl member` without a cluster: argument parsing, when a change is complete, its output, and which endpoints
 * it contacts.
 */
import {
  describeLayout,
  type MemberReport,
  type MembersReport,
  type SiteLayout,
  type Tolerance,
} from '@kvd/store-protocol';
import t, { type Test } from 'tap';
import { completeSites } from '../src/cli/completion.js';
import { parseChange } from '../src/cli/define/member.js';
import { MembersClient } from '../src/members/members-client.js';
import { progressOf } from '@kvd/protocol';
import { membersText, planText, toleranceText } from '../src/members/members-text.js';
import { serve } from './serve.js';

const tolerance: Tolerance = {
  voters: 3,
  acceptQuorum: 2,
  prepareQuorum: 2,
  crashes: 1,
  lostDisks: 1,
  reachable: 3,
  crashesNow: 1,
};

function member(id: number, more: Partial<MemberReport> = {}): MemberReport {
  return {
    id,
    address: `127.0.0.1:1500${id}`,
    role: 'voter',
    incarnation: `${id}`.repeat(32) as MemberReport['incarnation'],
    promoteTo: null,
    replaces: 0 as MemberReport['replaces'],
    leader: id === 1,
    reachable: true,
    durableThrough: 100,
    lag: 0,
    slowMs: 1,
    stranger: '',
    note: '',
    ...more,
  } as MemberReport;
}

function report(members: readonly MemberReport[], more: Partial<MembersReport> = {}): MembersReport {
  return {
    slot: 7,
    inForce: true,
    done: true,
    leader: 1,
    chosenThrough: 100,
    acceptQuorum: 0,
    readmit: 'auto',
    tolerance,
    members,
    waiting: [],
    steps: [],
    message: '',
    ...more,
  } as MembersReport;
}

const three = [member(1), member(2), member(3)];

t.test('membership changes are parsed from the arguments', async (t) => {
  t.same(parseChange(['add', '6'], false), { type: 'add', replicaId: 6, promote: true, replaces: 0 });
  t.same(parseChange(['add', '6'], true), { type: 'add', replicaId: 6, promote: false, replaces: 0 });
  t.same(parseChange(['replace', '3', '6'], false), {
    type: 'add',
    replicaId: 6,
    promote: true,
    replaces: 3,
  });
  t.same(parseChange(['readmit', '2'], false), { type: 'readmit', replicaId: 2 });
  t.same(parseChange(['quorum', 'majority'], false), { type: 'accept-quorum', size: 0 });
  t.same(parseChange(['quorum', '0'], false), { type: 'accept-quorum', size: 0 }, 'as majority');
  t.same(parseChange(['quorum', '2'], false), { type: 'accept-quorum', size: 2 });
  t.same(parseChange(['move-leader'], false), { type: 'move-leader', replicaId: 0 });
  t.same(parseChange(['prefer-leader', 'berlin, paris'], false), {
    type: 'prefer-leader',
    sites: ['berlin', 'paris'],
  });
  t.same(parseChange(['prefer-leader', 'none'], false), { type: 'prefer-leader', sites: [] });
  for (const words of [
    ['prefer-leader'],
    ['prefer-leader', ''],
    ['prefer-leader', 'berlin,'],
    ['prefer-leader', 'berlin,none'],
    ['prefer-leader', 'berlin,berlin'],
    ['prefer-leader', 'berlin', 'paris'],
    [],
    ['frob'],
    ['add'],
    ['add', '0'],
    ['add', '6', '7'],
    ['replace', '3'],
    ['replace', '3', '3'],
    ['quorum', 'most'],
    ['quorum', '65'],
  ])
    t.throws(() => parseChange(words, false), { code: 'KVCTL_USAGE' }, words.join(' '));
  t.throws(() => parseChange(['remove', '3'], true), { code: 'KVCTL_USAGE' }, '--learner is of add');
  t.throws(() => parseChange(['replace', '3', '6'], true), { code: 'KVCTL_USAGE' });
});

t.test('an add is complete when the replica votes and a quorum knows the new configuration', async (t) => {
  const change = parseChange(['add', '4'], false);
  const with4 = (more: Partial<MemberReport>, rest: Partial<MembersReport> = {}): MembersReport =>
    report([...three, member(4, more)], rest);
  t.match(progressOf(change, report(three), 1), { isDone: false, stage: /becomes a member/ });
  t.match(progressOf(change, with4({ role: 'learner', promoteTo: 'voter', lag: 1234 }), 1), {
    isDone: false,
    stage: 'replica 4 catches up',
    detail: '1234 slots behind',
  });
  t.match(progressOf(change, with4({}, { inForce: false, done: false }), 1), {
    isDone: false,
    stage: /slot 7 takes effect/,
  });
  t.match(progressOf(change, with4({}, { done: false }), 1), { isDone: false, stage: /known to a quorum/ });
  t.equal(progressOf(change, with4({}), 1).isDone, true);
  t.equal(progressOf(change, with4({ role: 'witness' }), 1).isDone, true, 'a witness votes, too');
  t.equal(progressOf(parseChange(['add', '4'], true), with4({ role: 'learner' }), 1).isDone, true);
});

t.test('other changes are complete when the membership matches the request', async (t) => {
  const isDone = (words: readonly string[], now: MembersReport, before = 1): boolean =>
    progressOf(parseChange(words, false), now, before).isDone;
  t.equal(isDone(['remove', '3'], report(three)), false);
  t.equal(isDone(['remove', '4'], report(three)), true);
  t.equal(isDone(['replace', '3', '4'], report([...three, member(4)])), false, '3 has not left');
  t.equal(isDone(['replace', '3', '4'], report([member(1), member(2), member(4)])), true);
  t.equal(isDone(['promote', '3'], report([member(1), member(3, { role: 'learner' })])), false);
  t.equal(isDone(['promote', '3'], report(three)), true);
  t.equal(isDone(['demote', '3'], report(three)), false);
  t.equal(isDone(['demote', '3'], report([member(1), member(3, { role: 'learner' })])), true);
  t.equal(
    isDone(['demote', '3'], report([member(1), member(3, { role: 'learner', promoteTo: 'voter' })])),
    false,
  );
  const stranger = '9'.repeat(32) as MemberReport['incarnation'];
  t.equal(isDone(['readmit', '3'], report([member(1), member(3, { stranger })])), false);
  t.equal(isDone(['readmit', '3'], report(three)), true);
  t.equal(isDone(['quorum', '2'], report(three)), false);
  t.equal(isDone(['quorum', 'majority'], report(three)), true);
  t.equal(isDone(['move-leader', '2'], report(three)), false);
  t.equal(isDone(['move-leader', '1'], report(three)), true);
  t.equal(isDone(['move-leader'], report(three), 1), false, 'it still leads');
  t.equal(isDone(['move-leader'], report(three), 2), true);
});

t.test("the text describes the cluster's fault tolerance", async (t) => {
  t.equal(toleranceText(tolerance), 'tolerates the crash of 1, the loss of 1 disk');
  t.equal(
    toleranceText({ ...tolerance, crashes: 2, lostDisks: 2, crashesNow: 1 }),
    'tolerates the crash of 2, the loss of 2 disks; now: the crash of 1',
  );
  t.match(toleranceText({ ...tolerance, crashesNow: -1 }), /NO QUORUM/);
  t.equal(
    toleranceText({ ...tolerance, crashes: -4, lostDisks: -1, crashesNow: -4 }),
    'tolerates the crash of 0, the loss of 0 disks; now: NO QUORUM can be reached',
  );
});

t.test('members and plans are shown as text', async (t) => {
  const joining = member(4, { role: 'learner', promoteTo: 'voter', lag: null, replaces: 3 as never });
  const waiting = [
    { id: 9, incarnation: 'f', address: 'h:9', witness: true, lag: 3 },
  ] as unknown as MembersReport['waiting'];
  const text = membersText(report([...three, joining], { waiting, done: false, readmit: 'manual' }));
  for (const wanted of [
    /1 .*leader/,
    /4 .*learner, to be voter, for 3.*yes.*\?/,
    /9 .*waiting \(witness\).*kvctl member add 9/,
    /3 voting members: 2 to accept, 2 to elect; the configuration of slot 7 is not done yet/,
    /kvctl member readmit/,
  ])
    t.match(text, wanted);
  const after = { ...tolerance, voters: 2, crashes: 0, lostDisks: 0, crashesNow: -1 };
  const refusal = { refused: 'it would lose the quorum', forceable: true, warnings: ['replica 2 is away'] };
  const steps = [{ what: 'replica 3 leaves', during: tolerance, after, ...refusal }];
  const plan = planText(report(three, { steps }));
  for (const wanted of [
    /^now: tolerates the crash of 1/,
    /1\. replica 3 leaves\n {3}meanwhile: tolerates the crash of 1/,
    /after: tolerates the crash of 0, the loss of 0 disks; now: NO QUORUM/,
    /note: replica 2 is away\n {3}REFUSED: it would lose the quorum \(--force/,
  ])
    t.match(plan, wanted);
});

t.test('an impossible step shows no resulting fault tolerance', async (t) => {
  const after = { ...tolerance, acceptQuorum: 9, prepareQuorum: -3, crashes: -4, crashesNow: -4 };
  const refusal = { refused: 'there would be 5 voters', forceable: false, warnings: [] };
  const step = { what: 'make the accept quorum 9', during: after, after, ...refusal };
  t.equal(
    planText(report(three, { steps: [step] })),
    [
      'now: tolerates the crash of 1, the loss of 1 disk',
      '1. make the accept quorum 9',
      '   REFUSED: there would be 5 voters',
    ].join('\n'),
  );
});

t.test('a replica times out before its client does, and reports the reason', async (t) => {
  const given: number[] = [];
  const address = await serve(t, (request, response) => {
    const timeoutMs = Number(request.headers['kvd-timeout-ms']);
    given.push(timeoutMs);
    const body = { code: 'KVD_UNAVAILABLE', message: 'no leader took the request in time; nothing was done' };
    // Like a replica without a leader, it waits for one for as long as the timeout allows.
    const waitMs = given.length === 1 ? timeoutMs : 0;
    request.resume().on('end', () => {
      setTimeout(() => response.writeHead(503).end(JSON.stringify(body)), waitMs);
    });
  });
  const change = parseChange(['remove', '3'], false);
  // The error of an unreachable replica is less informative than a replica's response, even if it is tried last.
  const client = new MembersClient([address, '127.0.0.1:1'], 1_200);
  await t.rejects(client.request({ change, plan: false, force: false }), {
    code: 'KVD_UNAVAILABLE',
    outcome: 'not-done',
    message: /nothing was done/,
  });
  t.ok(
    given.every((ms) => ms >= 1 && ms <= 1_000 - 300),
    given.join(', '),
  );
});

t.test('an error names an address once', async (t) => {
  const address = await serve(t, () => undefined);
  await t.rejects(new MembersClient([address], 100).list(), {
    message: new RegExp(`^${address}: did not respond within \\d+ ms$`),
  });
  await t.rejects(new MembersClient(['127.0.0.1:1'], 100).list(), {
    message: '127.0.0.1:1: connection refused',
  });
});

t.test('the next endpoint is tried when one fails, and a rejection is reported', async (t) => {
  const asked: string[] = [];
  const none = await endpoint(t, () => [503, { code: 'KVD_UNAVAILABLE', message: 'no leader' }]);
  const good = await endpoint(t, (method, body) => {
    asked.push(`${method} ${body}`);
    return [200, report(three)];
  });
  const client = new MembersClient(['127.0.0.1:1', none, good], 2_000);
  const change = parseChange(['remove', '3'], false);
  t.equal((await client.request({ change, plan: false, force: true })).slot, 7);
  t.equal((await client.list()).leader, 1);
  t.same(asked, ['POST {"change":{"type":"remove","id":3},"plan":false,"force":true}', 'GET ']);

  const no = await endpoint(t, () => [409, { code: 'KVD_MEMBERS_REFUSED', message: 'it would lose' }]);
  await t.rejects(new MembersClient([no], 2_000).request({ change, plan: false, force: false }), {
    code: 'KVD_MEMBERS_REFUSED',
    message: 'it would lose',
  });
  await t.rejects(new MembersClient([none], 150).list(), { code: 'KVD_UNAVAILABLE', message: 'no leader' });
});

t.test('a change that gets no response has an unknown outcome, but a plan request does not', async (t) => {
  const address = await serve(t, (request) => request.socket.destroy());
  const change = parseChange(['remove', '3'], false);
  const lost = { code: 'KVD_OUTCOME_UNKNOWN' };
  await t.rejects(new MembersClient([address], 150).request({ change, plan: false, force: false }), lost);
  const nothing = { code: 'KVD_UNAVAILABLE' };
  await t.rejects(new MembersClient([address], 150).request({ change, plan: true, force: false }), nothing);
  const both = new MembersClient([address, '127.0.0.1:1'], 150);
  await t.rejects(both.request({ change, plan: false, force: false }), lost, 'whoever was asked after it');
});

/** Serves a fake replica that responds with the result of `answer`. */
async function endpoint(
  t: Test,
  answer: (method: string, body: string) => [status: number, body: object],
): Promise<string> {
  return serve(t, (request, response) => {
    let body = '';
    request.on('data', (chunk: Buffer) => (body += chunk.toString()));
    request.on('end', () => {
      const [status, json] = answer(request.method ?? '', body);
      response.writeHead(status).end(JSON.stringify(json));
    });
  });
}

/** The layout of voters at these sites. Berlin is 30 ms from Paris and 80 ms from Boston; those two are 150 ms apart. */
function layoutOf(...sites: readonly string[]): SiteLayout {
  const distances: Record<string, number> = { 'berlin,paris': 30, 'berlin,boston': 80, 'boston,paris': 150 };
  const majority = Math.floor(sites.length / 2) + 1;
  return describeLayout({
    members: sites.map((site, i) => ({ id: member(i + 1).id, role: 'voter', site, syncMs: 1 })),
    acceptQuorum: majority,
    prepareQuorum: majority,
    preferredSites: [],
    roundTripMs: (a, b) => distances[[sites[a - 1], sites[b - 1]].sort().join()] ?? 0,
  }) as SiteLayout;
}

t.test('a plan predicts the latencies before and after the change, and warns of the result', async (t) => {
  const layout = layoutOf('berlin', 'berlin', 'paris', 'paris', 'boston');
  const step = {
    what: 'remove replicas',
    during: tolerance,
    after: tolerance,
    refused: '',
    forceable: false,
    warnings: [],
    layout: layoutOf('berlin', 'paris', 'paris'),
  };
  const text = planText(report(three, { layout, steps: [step] })).replace(/[ │]+/g, ' ');
  const [now = '', after = ''] = text.split('sites and round trips after the change');
  t.match(now, 'berlin 31.0 ms 111.0 ms 61.0 ms');
  t.match(now, 'best leader site now: berlin');
  t.match(after, 'paris 31.0 ms 1.0 ms');
  t.match(after, 'best leader site after the change: paris');
  t.match(after, 'warning: the cluster does not survive the loss of site paris');
  const refused = planText(report(three, { layout, steps: [{ ...step, refused: 'it would lose data' }] }));
  t.notMatch(refused, /after the change|warning/, 'an impossible change has no resulting layout');
});

t.test('a cluster without sites shows nothing about them', async (t) => {
  const members = three.map((each) => ({ ...each, site: '', roundTripMs: null }));
  t.notMatch(membersText(report(members, { preferredSites: [], leaderPinned: false })), /site|prefer/);
});

t.test('the last name in a list of sites is completed', async (t) => {
  const sites = ['berlin', 'boston', 'paris'];
  t.same(completeSites(sites, ''), [...sites, 'none']);
  t.same(completeSites(sites, 'berlin,b'), ['berlin,boston']);
});
