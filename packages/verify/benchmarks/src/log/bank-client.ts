/** A remote client of bank-member.ts, in a process of its own: `bank-client.js KIND ADDRESS CONTROL_PORT`. log-loads.ts describes the kinds. */
import { Agent, get, request } from 'node:http';
import { connect, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { connectLog } from '@kvd/client';
import { percentileOf, serveLoad, sharedClockMs } from './load-server.js';

const ACCOUNTS = 10_000;

const [kind = '', address = '', controlPort] = process.argv.slice(2);
const client = await connectLog({ endpoints: address, timeoutMs: 60_000 });
const agent = new Agent({ keepAlive: true });
const idleSockets: Socket[] = [];
let count = 0;
let entries = client.entries({ follow: false });
let events = client.events({ follow: false });
const eventLatencies: number[] = [];

function nextPayment(): object {
  count += 1;
  const payment = {
    account: `account ${count % ACCOUNTS}`,
    cents: count % 500,
    reference: `invoice ${count} of this year`,
  };
  return kind === 'timed-submit' ? { ...payment, sentMs: sharedClockMs() } : payment;
}

function post(): Promise<void> {
  return new Promise((resolve, reject) => {
    request(`http://${address}/v1/log/commands`, { method: 'POST', agent }, (response) => {
      if (response.statusCode !== 200)
        reject(new Error(`the replica has responded with ${response.statusCode}`));
      response.on('end', resolve).resume();
    })
      .on('error', reject)
      .end(JSON.stringify(nextPayment()));
  });
}

/** Like a load generator, it does little besides writing and reading, so that it leaves the cores to the replicas. */
function postRaw(): Promise<void> {
  const [host, port] = address.split(':');
  const socket =
    idleSockets.pop() ?? connect({ host, port: Number(port), noDelay: true }).setEncoding('latin1');
  const body = JSON.stringify(nextPayment());
  socket.write(
    `POST /v1/log/commands HTTP/1.1\r\nHost: ${address}\r\nContent-Length: ${body.length}\r\n\r\n${body}`,
  );
  return new Promise((resolve, reject) => {
    let response = '';
    socket.on('data', function onData(text: string) {
      response += text;
      if (!response.endsWith('}\n')) return;
      idleSockets.push(socket.off('data', onData));
      if (response.startsWith('HTTP/1.1 200 ')) resolve();
      else reject(new Error(`the replica has responded with ${response}`));
    });
  });
}

/** It begins again at the end of the log. */
async function readEntry(): Promise<void> {
  if ((await entries.next()).done === true) entries = client.entries({ follow: false });
}

async function readEvent(): Promise<void> {
  if ((await events.next()).done === true) events = client.events({ follow: false });
}

function onEvents({ events: [event] }: { readonly events: readonly unknown[] }): void {
  const { sentMs } = event as { sentMs?: number };
  if (sentMs !== undefined) eventLatencies.push(sharedClockMs() - sentMs);
}

/** Only the first consumer is timed. */
async function consume(number: number): Promise<void> {
  const own = await connectLog({ endpoints: address, timeoutMs: 60_000 });
  for await (const item of own.events({ from: 1 })) if (number === 0) onEvents(item);
}

const CONSUMERS: Readonly<Record<string, () => unknown>> = {
  consumer: () => consume(0),
  consumers: () => Array.from({ length: 100 }, (_, number) => consume(number)),
  'http-consumer': () =>
    get(`http://${address}/v1/log/events?from=1`, (input) =>
      createInterface({ input }).on('line', (line) => {
        if (line.startsWith('data: ')) onEvents(JSON.parse(line.slice('data: '.length)));
      }),
    ),
};

const CALLS: Readonly<Record<string, () => Promise<unknown>>> = {
  submit: () => client.submit(nextPayment()),
  'timed-submit': () => client.submit(nextPayment()),
  query: () => client.query('balance', `account ${count++ % ACCOUNTS}`),
  entries: readEntry,
  events: readEvent,
  http: post,
  'http-raw': postRaw,
};
const submit = CALLS[kind] ?? (() => Promise.reject(new Error(`${kind} makes no calls`)));
CONSUMERS[kind]?.();

serveLoad(
  { isLeader: false, submit, takeEventMs: () => percentileOf(eventLatencies.splice(0), 0.5) },
  Number(controlPort),
);
