/** Tests how the Jobs view reads records that may be malformed, and how it addresses jobs with unusual ids. */
import { test } from 'tap';
import { bytesOf } from '../src/api/bytes.js';
import { parseJob } from '../src/jobs/jobs.js';
import { JsonRecord, jsonElements } from '../src/jobs/json-record.js';
import { apiPath, subkeyPrefix } from '../src/jobs/paths.js';
import { parseSignal } from '../src/jobs/timeline.js';

test('the fields of a record keep their text, however large their numbers or deep their nesting', async (t) => {
  const deep = '['.repeat(100_000) + ']'.repeat(100_000);
  const record = new JsonRecord(
    ` { "a\\"}:" : 12345678901234567891 ,"b":{"c":[1,"],\\\\"]},"deep":${deep},"e":{}}`,
  );
  t.same(Object.fromEntries(record.members), {
    'a"}:': '12345678901234567891',
    b: '{"c":[1,"],\\\\"]}',
    deep,
    e: '{}',
  });
  t.same(jsonElements('[{"a":[1,2]}, "x,y"]\n'), ['{"a":[1,2]}', '"x,y"']);
  t.same(jsonElements('[]\n'), []);
});

test('a record that is not an object has no fields, and a field of the wrong type is absent', async (t) => {
  for (const json of ['', '{}', '{"a":1', '["a",1]', '"{"', 'null'])
    t.equal(new JsonRecord(json).members.size, 0, json);
  const record = new JsonRecord('{"text":"7","null":null,"array":[],"negative":-1,"number":7}');
  for (const name of ['text', 'null', 'array', 'negative', 'missing'])
    t.equal(record.integer(name), undefined, name);
  t.same([record.integer('number'), record.bytes('number'), record.bytes('text')], [7, undefined, '7']);
});

test('a malformed signal is reported as such', async (t) => {
  for (const value of ['', '\xff', '[]', '{"sentMs":{}}'])
    t.equal(parseSignal({ key: 'key', rest: 'a/1' }, value).kind, 'malformed', value);
  t.match(parseSignal({ key: 'key', rest: 'a/b/0001' }, '{"sentMs":5,"data":1.0}'), {
    name: /^a\/b$/,
    value: '1.0',
  });
});

test('only a job with a pending sleep can be run now', async (t) => {
  const maySleep = (waits: object): boolean => parseJob('q', JSON.stringify({ id: 'a', waits }), 1).maySleep;
  t.equal(maySleep({ a: { signal: 's', untilMs: 9 }, b: { child: {} }, c: { outcome: 'timeout' } }), false);
  t.equal(maySleep({ a: { signal: 's' }, b: { untilMs: 9 } }), true);
});

test('an id cannot change the route of a request, or reach the keys of another job', async (t) => {
  t.equal(
    apiPath('queues', 'a b', bytesOf('../é?#%'), 'retry'),
    '/v1/queues/a%20b/..%2F%C3%A9%3F%23%25/retry',
  );
  for (const id of ['.', '..']) t.throws(() => apiPath('queues', 'q', id, 'retry'), /Use kvctl/);
  t.equal(subkeyPrefix('wait', { queue: 'q', id: 'a/%2F' }), 'kvd/queue/q/wait/a%2F%252F/');
});
