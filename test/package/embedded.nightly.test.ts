/**
 * Applications with an embedded replica that serve as templates for users: the shop example, and the example in
 * docs/guide/EMBED.md.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { root } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { codeContaining } from '../docs/support/manual.js';

const SHOP = path.join(root, 'packages/sdk/client/examples/shop.mjs');
const COPIES = [1, 2, 3] as const;
const CUSTOMERS = ['ann', 'bob', 'cleo', 'dan'] as const;
const ANSWER_MS = 2_000;
/**
 * Think time between a customer's orders. Without it, the customers leave the instances too little CPU to start
 * promptly on a small machine.
 */
const THINKING_MS = 10;

class Shop {
  readonly #copies = new Map<number, ChildProcess>();

  constructor(
    t: Test,
    readonly firstPort: number,
    private readonly cwd: string,
  ) {
    t.teardown(() => Promise.all(COPIES.map((copy) => this.kill(copy))));
  }

  /** Resolves when the instance accepts orders. */
  async start(copy: number): Promise<void> {
    const args = [SHOP, String(copy), String(this.firstPort)];
    const child = spawn(process.execPath, args, { cwd: this.cwd, stdio: ['ignore', 'pipe', 'inherit'] });
    this.#copies.set(copy, child);
    const ended = once(child, 'exit').then(([code]) => {
      throw new Error(`copy ${copy} ended with ${code} before it took orders`);
    });
    await Promise.race([once(child.stdout, 'data'), ended]);
  }

  async kill(copy: number): Promise<void> {
    const child = this.#copies.get(copy);
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const ended = once(child, 'exit');
    child.kill('SIGKILL');
    await ended;
  }

  /** Sends the order until an instance has accepted it. `wants` returns false once the test has failed. */
  async order(number: number, customer: string, cents: number, wants: () => boolean): Promise<void> {
    for (let attempt = number; wants(); attempt++) {
      const url = `http://127.0.0.1:${this.firstPort + 1 + (attempt % COPIES.length)}/orders/${number}`;
      const body = JSON.stringify({ customer, cents });
      const signal = AbortSignal.timeout(ANSWER_MS);
      const answer = await fetch(url, { method: 'PUT', body, signal }).catch(() => null);
      if (answer?.ok) return;
      await sleep(THINKING_MS);
    }
  }
}

test('no order is lost or billed twice while instances of the shop are killed', async (t) => {
  const [firstPort = 0] = await freePorts(14);
  const shop = new Shop(t, firstPort, t.testdir({}));
  await Promise.all(COPIES.map((copy) => shop.start(copy)));

  let isOpen = true;
  let isOver = false;
  t.teardown(() => (isOver = true));
  let orders = 0;
  const owed = new Map<string, number>(CUSTOMERS.map((customer) => [customer, 0]));
  const customers = CUSTOMERS.map(async (customer) => {
    while (isOpen && !isOver) {
      orders += 1;
      const cents = orders;
      await shop.order(orders, customer, cents, () => !isOver);
      owed.set(customer, (owed.get(customer) ?? 0) + cents);
      await sleep(THINKING_MS);
    }
  });
  // Bootstrapping the cluster requires all instances.
  await until(() => orders > CUSTOMERS.length, 'the first order');
  for (const copy of COPIES) {
    await shop.kill(copy);
    const before = orders;
    // Wait until every customer has received a response since the kill.
    await until(() => orders > before + CUSTOMERS.length, `orders without copy ${copy}`);
    await shop.start(copy);
  }
  isOpen = false;
  await Promise.all(customers);

  t.comment('all copies at once');
  await Promise.all(COPIES.map((copy) => shop.kill(copy)));
  await Promise.all(COPIES.map((copy) => shop.start(copy)));
  const kv = await connect({ endpoints: `127.0.0.1:${firstPort + 11}`, timeoutMs: 60_000 });
  t.teardown(() => kv.close());
  t.equal(await kv.count({ prefix: 'order/' }), orders, 'every order is there');
  for (const [customer, cents] of owed) {
    const bill = await fetch(`http://127.0.0.1:${firstPort + 1}/bills/${customer}`);
    t.equal((await bill.text()).trim(), String(cents), customer);
  }
});

test('the example in docs/guide/EMBED.md keeps counting when one of its instances is killed', async (t) => {
  const program = codeContaining('docs/guide/EMBED.md', 'createServer');
  const [first = 0] = await freePorts(7);
  const file = path.join(t.testdir({}), 'visits.mjs');
  writeFileSync(
    file,
    program
      .replace('kvd/replica', '@kvd/embed')
      .replace(/1700(\d)/g, (_, n: string) => String(first + 3 + Number(n)))
      .replace('8000', String(first - 1)),
  );
  const copies = COPIES.map((copy) =>
    spawn(process.execPath, [file, String(copy)], { cwd: path.dirname(file), stdio: 'inherit' }),
  );
  t.teardown(() => copies.forEach((copy) => copy.kill('SIGKILL')));
  /** An instance that is starting does not respond. One that found no majority in time responds with an error. */
  const visit = async (copy: number): Promise<number> => {
    for (;;) {
      const answer = await fetch(`http://127.0.0.1:${first - 1 + copy}`).catch(() => null);
      const [, count] = /^visit (\d+)$/m.exec((await answer?.text()) ?? '') ?? [];
      if (count !== undefined) return Number(count);
      await sleep(50);
    }
  };
  t.equal(await visit(1), 1);
  t.equal(await visit(2), 2);
  copies[0]?.kill('SIGKILL');
  t.ok((await visit(3)) > 2);
});
