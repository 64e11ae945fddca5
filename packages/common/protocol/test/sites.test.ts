/** The evaluation of a layout of sites: what it survives, and the latencies that it predicts. */
import { test } from 'tap';
import {
  describeLayout,
  type LayoutInput,
  type PlacedMember,
  whyInvalidSite,
} from '../src/membership/sites.js';
import { readMembersQuery } from '../src/json/members-json.js';

const ROUND_TRIPS: Record<string, number> = { ab: 30, ac: 80, bc: 150 };

/** `sites` has one word for each member: its site, followed by `/learner` or `/witness` if it is not a voter. */
function layoutOf(sites: string, changes: Partial<LayoutInput> = {}) {
  const members = sites.split(' ').map((word, i): PlacedMember => {
    const [site = '', role = 'voter'] = word.split('/');
    return { id: i + 1, site, role: role as PlacedMember['role'], syncMs: 0 };
  });
  const majority = Math.floor(members.filter(({ role }) => role !== 'learner').length / 2) + 1;
  const roundTripMs = (a: number, b: number) =>
    ROUND_TRIPS[[members[a - 1]?.site ?? '', members[b - 1]?.site ?? ''].sort().join('')] ?? 1;
  const quorums = { acceptQuorum: majority, prepareQuorum: majority };
  return describeLayout({ members, ...quorums, preferredSites: [], roundTripMs, ...changes });
}

const survivors = (layout: ReturnType<typeof layoutOf>) =>
  layout?.sites.filter(({ survivesLoss }) => survivesLoss).map(({ name }) => name);

test('2 + 2 + 1 survives the loss of any site, and is fastest with the leader in the middle', async (t) => {
  const layout = layoutOf('a a b b c');
  t.strictSame(survivors(layout), ['a', 'b', 'c']);
  t.strictSame(layout?.warnings, []);
  t.strictSame(layout?.sites[0]?.roundTripMs, { a: 1, b: 30, c: 80 });
  t.strictSame(layout?.predictions, [
    { leaderSite: 'a', putMs: { a: 31, b: 60, c: 110 } },
    { leaderSite: 'b', putMs: { a: 60, b: 31, c: 180 } },
    { leaderSite: 'c', putMs: { a: 160, b: 230, c: 80 } },
  ]);
  t.equal(layout?.bestLeaderSite, 'a');
});

test('a site that holds a majority of the votes gets a warning; learners do not count', async (t) => {
  const layout = layoutOf('a a b/learner b/learner c');
  t.strictSame(survivors(layout), ['b', 'c']);
  t.match(layout?.warnings, [/loss of site a: it has 2 of the 3 votes, and 2 are needed/]);
  t.strictSame(layout?.predictions[0], { leaderSite: 'a', putMs: { a: 2, b: 31, c: 81 } });
  t.strictSame(survivors(layoutOf('a a b b')), [], 'two sites of equal size survive nothing');
});

test('a witness votes, but its site cannot lead', async (t) => {
  const layout = layoutOf('a b c/witness', { preferredSites: ['c'] });
  t.strictSame(survivors(layout), ['a', 'b', 'c']);
  t.strictSame(
    layout?.predictions.map(({ leaderSite }) => leaderSite),
    ['a', 'b'],
  );
  t.strictSame(layout?.warnings, ['the preferred site c has no voter that could lead']);
});

test('a site that can accept a write alone is not survived, although a majority remains', async (t) => {
  t.strictSame(survivors(layoutOf('a a b b c', { acceptQuorum: 2, prepareQuorum: 4 })), ['c']);
});

test('missing sites and measurements are reported as missing', async (t) => {
  t.equal(layoutOf('/voter /voter /voter'), null);
  t.match(layoutOf('a b /voter')?.warnings, [/replica 3 has no site/]);
  t.has(layoutOf('a b c', { roundTripMs: () => null }), { bestLeaderSite: '', predictions: { length: 0 } });
});

test('invalid site names are rejected', async (t) => {
  for (const name of ['eu-west-1a', 'A', 'constructor']) t.equal(whyInvalidSite(name), '');
  for (const name of ['', 'none', 'a,b', 'a b', '-a', '__proto__', 'köln', 'a\n', 'a'.repeat(64)])
    t.not(whyInvalidSite(name), '', JSON.stringify(name));
  for (const sites of ['a', [1], ['a', 'a'], ['none'], null])
    t.throws(() => readMembersQuery({ change: { type: 'prefer-leader', sites } }), {
      code: 'KVD_BAD_REQUEST',
    });
});
