/** Every wait ends when its signal fires, without waiting for a tick, a peer or the machine. */
import dns from 'node:dns';
import { getEventListeners, once } from 'node:events';
import { createServer } from 'node:http';
import { existsSync } from 'node:fs';
import { setImmediate } from 'node:timers/promises';
import { test } from 'tap';
import { Counter, Counters, freeAddress, PATIENT } from './support/counters.js';

const RARE_TICKS = { tickMs: 1_000, heartbeatMs: 1_000, electionTimeoutMs: 10_000 };

test('all calls end in the turn in which their signal fires', async (t) => {
  const logs = new Counters(t);
  const peers = { 1: await freeAddress(), 2: await freeAddress() };
  const log = await logs.open('a', { id: 1, peers, ...RARE_TICKS });
  const controller = new AbortController();
  const options = { ...PATIENT, signal: controller.signal };
  const calls = [
    ...Array.from({ length: 1_000 }, () => log.submit(1, options)),
    log.read(() => 0, options),
    log.addMember(3, options),
    log.removeMember(2, options),
    log.transferLeadership(2, options),
  ];
  await setImmediate();
  t.equal(getEventListeners(options.signal, 'abort').length, 1);
  controller.abort('enough');
  const outcomes = Promise.all(calls.map((call) => call.catch(({ code, cause }) => `${code} ${cause}`)));
  t.strictSame(
    [...new Set(await Promise.race([outcomes, setImmediate(['pending'])]))],
    ['KVD_CLOSED enough'],
  );
});

test('a signal that outlives its calls keeps no listener', async (t) => {
  const { signal } = new AbortController();
  const log = await new Counters(t).open('a', { signal });
  await Promise.all([log.submit(1, { signal }), log.read(() => 0, { signal })]);
  t.strictSame(getEventListeners(signal, 'abort'), []);
});

test('openLog() does not wait for durableIndex() or restore(), and leaves the directory free', async (t) => {
  const logs = new Counters(t);
  await t.rejects(logs.open('a', { signal: AbortSignal.abort() }), { code: 'KVD_CLOSED' });
  t.notOk(existsSync(logs.path('a')));
  const log = await logs.open('a', { snapshotSlots: 4 });
  let total = 0;
  while ((await log.status()).snapshotIndex === 0) total = await log.submit(1, PATIENT);
  await log.close();
  for (const method of ['durableIndex', 'restore']) {
    const controller = new AbortController();
    const machine = Object.assign(new Counter(), { [method]: () => new Promise(() => controller.abort()) });
    await t.rejects(logs.open('a', { machine, signal: controller.signal }), { code: 'KVD_CLOSED' }, method);
  }
  t.equal(await (await logs.open('a')).submit(1, PATIENT), total + 1);
});

test('openLog() does not wait for a silent peer, and says why it could not join', async (t) => {
  const logs = new Counters(t);
  const [silent, down] = [await freeAddress(), await freeAddress()];
  const server = createServer().listen(Number(silent.split(':')[1]), '127.0.0.1');
  t.teardown(() => server.close());
  const controller = new AbortController();
  const options = { id: 2, join: [silent, down], listen: await freeAddress(), signal: controller.signal };
  const opening = logs.open('a', options);
  await Promise.all([once(server, 'request'), logs.untilLogged('a', /join-waits/)]);
  // Had the request run into its timeout, the message would name that address too.
  controller.abort();
  await t.rejects(opening, {
    code: 'KVD_CLOSED',
    message: new RegExp(`signal; it could not join through ${down}: [^;]*ECONNREFUSED[^;]*$`),
  });
});

test('openLog() waits for its own name to resolve, and says so', async (t) => {
  const { lookup } = dns;
  let isKnown = false;
  t.intercept(dns, 'lookup', {
    value: (name: string, ...rest: unknown[]) => {
      if (name !== 'pod.test' || isKnown) return Reflect.apply(lookup, dns, ['127.0.0.1', ...rest]);
      process.nextTick(rest.at(-1) as () => void, Object.assign(new Error(name), { code: 'ENOTFOUND' }));
    },
  });
  const logs = new Counters(t);
  const listen = (await freeAddress()).replace('127.0.0.1', 'pod.test');
  const controller = new AbortController();
  const canceled = logs.open('a', { listen, signal: controller.signal });
  t.match(
    (await once(process, 'warning'))[0].message,
    /waiting to listen on pod\.test:\d+: .* does not resolve yet/,
  );
  controller.abort();
  await t.rejects(canceled, { code: 'KVD_CLOSED', message: /does not resolve yet/ });
  const opening = logs.open('a', { listen });
  await once(process, 'warning');
  isKnown = true;
  t.equal(await (await opening).submit(1, PATIENT), 1);
});
