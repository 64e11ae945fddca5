/**
 * Origin checks (CSRF, DNS rebinding) in a real browser: which pages can use a replica that listens on the browser's
 * machine.
 */
import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import { join } from 'node:path';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { Browser, NO_BROWSER, type Page } from '../console/support/browser.js';
import { http, KvdProcess, untilReady } from '../support/kvd-process.js';

/** Serves pages that do not belong to kvd. */
async function servePages(port: number): Promise<Server> {
  const server = createServer((_request, response) => {
    response.writeHead(200, { 'Content-Type': 'text/html', Connection: 'close' }).end('<p>a page</p>');
  });
  server.listen(port, '127.0.0.1');
  await once(server, 'listening');
  return server;
}

async function closed(server: Server): Promise<void> {
  server.closeAllConnections();
  await once(server.close(), 'close');
}

/**
 * A script that tries every kind of request that a page can make, and returns the results. `name` is the key that it
 * writes.
 */
function attempts(replica: string, name: string): string {
  const txn = `{"then":[{"put":{"key":"${name}-form","value":"forged"}}]}`;
  return `(async () => {
    const settled = (promise) => promise.catch(() => 'no answer');
    const answer = async (response) => [response.status, await response.text()].join(' ');
    const url = 'http://${replica}';
    const socket = (path) => new Promise((resolve) => {
      const opened = new WebSocket('ws://${replica}' + path);
      opened.onopen = () => { resolve('open'); opened.close(); };
      opened.onerror = () => resolve('no answer');
    });
    const events = () => new Promise((resolve) => {
      const source = new EventSource(url + '/v1/watch?key=secret&from_revision=1');
      source.onmessage = ({ data }) => { resolve(JSON.parse(data).value); source.close(); };
      source.onerror = () => { resolve('no answer'); source.close(); };
    });
    await settled(fetch(url + '/v1/txn', { method: 'POST', mode: 'no-cors', body: ${JSON.stringify(txn)} }));
    return {
      read: await settled(fetch(url + '/v1/kv/secret').then(answer)),
      revision: await settled(fetch(url + '/v1/kv/secret').then(({ headers }) => headers.get('Kvd-Mod-Revision'))),
      write: await settled(
        fetch(url + '/v1/kv/${name}', { method: 'PUT', body: '1', headers: { 'Kvd-Reason': 'try' } })
          .then(({ status }) => status)),
      client: await socket('/client'),
      peer: await socket('/peer'),
      events: await events(),
    };
  })()`;
}

test("only a replica's own pages and those of allowed origins can use it", {
  skip: NO_BROWSER,
}, async (t) => {
  const [port = 0, foreignPort = 0, allowedPort = 0] = await freePorts(3);
  const own = `127.0.0.1:${port}`;
  const browser = new Browser(t, ['rebound.test']);
  const foreignPages = await servePages(foreignPort);
  const allowedPages = await servePages(allowedPort);
  t.teardown(() => Promise.all([closed(foreignPages), closed(allowedPages)]));

  // DNS rebinding: the page's host name leads to another server first, and then to the replica.
  const pagesBefore = await servePages(port);
  const rebound = await browser.open(`http://rebound.test:${port}/`);
  await closed(pagesBefore);

  const bootstrapFlags = ['--id', '1', '--peers', `1=${own}`, '--data', join(t.testdir({}), 'data')];
  await new KvdProcess(t, [...bootstrapFlags, '--allow-origin', `http://127.0.0.1:${allowedPort}`]).ready();
  await untilReady(port);
  t.equal((await http(port, 'PUT', '/v1/kv/secret', { body: 'kept' })).status, 200);

  const tries = (page: Page, replica: string, name: string): Promise<unknown> =>
    page.run(attempts(replica, name));
  const nothing = {
    read: 'no answer',
    revision: 'no answer',
    write: 'no answer',
    client: 'no answer',
    peer: 'no answer',
    events: 'no answer',
  };
  const foreign = await browser.open(`http://127.0.0.1:${foreignPort}/`);
  t.strictSame(await tries(foreign, own, 'foreign'), nothing, 'a page of another origin');
  // The browser lets this page read the error responses.
  t.match(
    await tries(rebound, `rebound.test:${port}`, 'rebound'),
    { ...nothing, read: /^403 .*--allow-host rebound\.test/, revision: null, write: 403 },
    'a page whose name was made to lead to the replica',
  );
  const everything = {
    read: '200 kept',
    revision: '1',
    write: 200,
    client: 'open',
    peer: 'open',
    events: 'kept',
  };
  const ownPage = await browser.open(`http://${own}/v1/status`);
  t.strictSame(await tries(ownPage, own, 'own'), everything, 'a page of the replica');
  const allowed = await browser.open(`http://127.0.0.1:${allowedPort}/`);
  t.strictSame(await tries(allowed, own, 'allowed'), everything, 'a page of --allow-origin');

  const { text } = await http(port, 'GET', '/v1/kv?keys_only');
  const keys = text
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line).key);
  t.strictSame(keys, ['allowed', 'allowed-form', 'own', 'own-form', 'secret'], 'nothing is forged');
});
