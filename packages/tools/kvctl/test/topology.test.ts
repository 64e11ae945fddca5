/** Tests the options --sites and --rtt of local clusters, and how they are stored. */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import t from 'tap';
import { decideLayout, readLayout } from '../src/cluster/layout.js';
import { openForStart } from '../src/cluster/open.js';
import { parseTopology } from '../src/cluster/topology.js';

t.test('site names may contain hyphens, and a pair may be written in either order', async (t) => {
  t.same(parseTopology('us-east-1=2,eu-west=1', 'us-east-1-eu-west=80.5'), {
    sites: ['us-east-1', 'us-east-1', 'eu-west'],
    roundTrips: [{ between: ['eu-west', 'us-east-1'], ms: 80.5 }],
  });
});

t.test('invalid sites and round trips are usage errors that name the problem', async (t) => {
  const cases: readonly [string | undefined, string | undefined, string][] = [
    [undefined, 'a-b=1', '--rtt requires --sites'],
    ['a', undefined, "'a' is not SITE=REPLICAS"],
    ['a=1,', undefined, "'' is not SITE=REPLICAS"],
    ['a b=1', undefined, "invalid site 'a b'"],
    ['a=1,a=2', undefined, 'a is listed twice'],
    ['a=0', undefined, 'at least one replica'],
    ['a=5,b=5', undefined, 'at most 9 replicas'],
    ['a=1,b=1', 'a-b=-1', "'a-b=-1' is not SITE-SITE=MS"],
    ['a=1,b=1', 'a-c=1', "'a-c' does not name two different sites; the sites are a, b"],
    ['a=1,b=1', 'a-a=1', "'a-a' does not name two different sites"],
    ['a=1,b=1', 'a-b=1,b-a=2', 'a and b are listed twice'],
    ['a=1,b=1', 'a-b=2001', 'maximum of 2000 ms'],
    ['a=1,b=1,c=1', 'a-b=1,c-a=1', 'the round trip b-c is missing'],
    ['a=1,a-b=1,b-c=1,c=1', 'a-b-c=1', 'can mean a and b-c, or a-b and c'],
  ];
  for (const [sites, rtt, message] of cases)
    t.throws(() => parseTopology(sites, rtt), { exitCode: 2, message }, message);
});

t.test('the topology is fixed at the first start', async (t) => {
  const topology = parseTopology('a=2,b=1', 'a-b=30');
  const existing = decideLayout('d', null, { topology, replicas: 3 });
  for (const same of [undefined, parseTopology('a=2,b=1'), parseTopology('a=2,b=1', 'b-a=30')])
    t.same(decideLayout('d', existing, { topology: same }), existing);
  for (const other of [parseTopology('a=1,b=2'), parseTopology('a=2,b=1', 'a-b=31')])
    t.throws(() => decideLayout('d', existing, { topology: other }), {
      message: 'd holds a cluster with --sites a=2,b=1 --rtt a-b=30: omit --sites and --rtt',
    });
  t.throws(() => decideLayout('d', decideLayout('d', null, { replicas: 3 }), { topology }), /without sites/);
  t.throws(() => decideLayout('d', null, { topology, replicas: 5 }), /--sites lists 3 replicas, not 5/);
  t.throws(
    () => decideLayout('d', existing, { flags: ['--site=c'] }),
    /--site cannot be passed to every kvd/,
  );
});

t.test('after a failed first start, the topology is kept, and may be changed or dropped', async (t) => {
  const dir = path.join(t.testdir(), 'data');
  const topology = parseTopology('a=2,b=1', 'a-b=30');
  openForStart(dir, { replicas: 5 });
  openForStart(dir, { topology });
  t.match(openForStart(dir, {}).layout, { replicas: 3, topology });
  const cluster = openForStart(dir, { replicas: 1 });
  t.equal(cluster.layout.topology, undefined);
  t.notOk(existsSync(path.join(dir, 'delays.json')));
  t.throws(() => cluster.add(false, 'a'), /created without --sites/);
});

t.test('an added replica needs a known site, and gets the delays of that site', async (t) => {
  const dir = path.join(t.testdir(), 'data');
  const cluster = openForStart(dir, { topology: parseTopology('a=1,b=1', 'a-b=30') });
  t.throws(() => cluster.add(false), /choose one of a, b with --site/);
  t.throws(() => cluster.add(false, 'c'), /unknown site 'c'/);
  t.equal(cluster.add(false, 'b'), 3);
  t.same(readLayout(dir), cluster.layout);
  t.same(JSON.parse(readFileSync(path.join(dir, 'delays.json'), 'utf8')), {
    1: { 1: 0, 2: 15, 3: 15 },
    2: { 1: 15, 2: 0, 3: 0 },
    3: { 1: 15, 2: 0, 3: 0 },
  });
});
