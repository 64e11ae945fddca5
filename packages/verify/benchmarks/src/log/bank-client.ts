/** A remote client of bank-member.ts, in a process of its own: `bank-client.js KIND ADDRESS CONTROL_PORT`. log-loads.ts describes the kinds. */
import { Agent, request } from 'node:http';
import { connect, type Socket } from 'node:net';
import { connectLog } from '@kvd/client';
import { serveLoad } from './load-server.js';

const ACCOUNTS = 10_000;

const [kind = '', address = '', controlPort] = process.argv.slice(2);
const client = await connectLog({ endpoints: address, timeoutMs: 60_000 });
const agent = new Agent({ keepAlive: true });
const idleSockets: Socket[] = [];
let count = 0;
let entries = client.entries({ follow: false });

function nextPayment(): object {
  count += 1;
  return {
    account: `account ${count % ACCOUNTS}`,
    cents: count % 500,
    reference: `invoice ${count} of this year`,
  };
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

const CALLS: Readonly<Record<string, () => Promise<unknown>>> = {
  submit: () => client.submit(nextPayment()),
  query: () => client.query('balance', `account ${count++ % ACCOUNTS}`),
  entries: readEntry,
  http: post,
  'http-raw': postRaw,
};
const submit = CALLS[kind];
if (submit === undefined) throw new Error(`unknown kind ${kind}`);

serveLoad({ isLeader: false, submit }, Number(controlPort));
