/**
 * The documentation site, as `npm run docs` builds it, in Chromium. It is served under a base path by a server that
 * knows nothing but files, so that any link that assumes the root, or a server's help, fails.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import type { Page } from 'playwright-core';
import t, { type Test } from 'tap';
import { NO_BROWSER } from '../console/support/browser.js';
import { root, runProgram } from '../support/cluster.js';
import { openBrowser } from '../console/support/console.js';

const BASE = '/some/where/';
const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.css': 'text/css',
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.svg': 'image/svg+xml',
};
/** Each query, with the pages that may be its first result. */
const SEARCHES: Readonly<Record<string, readonly string[]>> = {
  TTL: ['LEASES.html'],
  'point-in-time': ['BACKUP.html'],
  'rate limit': ['QUOTAS.html'],
  'service discovery': ['DISCOVERY.html'],
  WAL: ['OPERATIONS.html', 'internals/ARCHITECTURE.html'],
  ConnectOptions: ['api/kvd/interfaces/ConnectOptions.html'],
};
/** Pages with a hero, wide tables, images, diagrams and long signatures. */
const LAYOUT_SAMPLES = [
  '',
  'contents.html',
  'HTTP.html',
  'CONSOLE.html',
  'internals/ARCHITECTURE.html',
  'api/kvd/classes/KvdClient.html',
];
const docsScript = path.join(root, 'scripts/docs.mjs');

t.test("the lockfile of the site's generators names no registry", async (t) => {
  t.notMatch(readFileSync(path.join(root, 'docs/site/package-lock.json'), 'utf8'), '"resolved"');
});

t.test('the build refuses to replace a directory that holds other files', async (t) => {
  const out = t.testdir({ 'notes.txt': 'mine' });
  const { code, stderr } = await runProgram(docsScript, ['--out', out]);
  t.equal(code, 2);
  t.match(stderr, 'is neither empty nor an earlier build');
  t.equal(readFileSync(path.join(out, 'notes.txt'), 'utf8'), 'mine');
});

t.test('the link check finds missing pages, missing anchors and external resources', async (t) => {
  const site = t.testdir({
    'index.html': `<a href="/b/a.html#here"></a> <a href="a.html#gone"></a> <a href="/b/gone.html"></a>
      <a href="/a.html"></a> <a href="https://example.com/"></a> <script src="https://example.com/x.js"></script>`,
    'a.html': '<h2 id="here"></h2> <a href="./"></a>',
  });
  const { findDeadLinks } = await import(path.join(root, 'docs/site/lib/dead-links.mjs'));
  t.strictSame(findDeadLinks(site, '/b/'), [
    'index.html has a dead link to a.html#gone',
    'index.html has a dead link to /b/gone.html',
    'index.html has a dead link to /a.html',
    'index.html loads https://example.com/x.js from another site',
  ]);
});

t.test('the site', async (t) => {
  const out = t.testdir({});
  const { code, stderr } = await runProgram(docsScript, ['--base', BASE, '--out', out]);
  t.equal(code, 0, 'builds without dead links or undocumented API', { stderr });

  await t.test('in a browser', { skip: NO_BROWSER }, async (t) => {
    const home = await serve(t, out);
    const page = await (await openBrowser(t)).newPage();
    const errors: string[] = [];
    page.on('pageerror', (error) => errors.push(`${page.url()}: ${error.message}`));
    page.on('console', (message) => {
      if (message.type() === 'error')
        errors.push(`${page.url()}: ${message.text()} ${message.location().url}`);
    });
    const open = async (file: string, width = 1_400): Promise<void> => {
      await page.setViewportSize({ width, height: 800 });
      await page.goto(home + file);
      // Until Vue has mounted, buttons do nothing.
      await page.waitForFunction("document.querySelector('#app').__vue_app__ !== undefined");
    };
    const sidebar = page.locator('.VPSidebar');

    await t.test('pages fit a phone and a desktop, in light and dark', async (t) => {
      for (const file of LAYOUT_SAMPLES) {
        await open(file);
        for (const colorScheme of ['light', 'dark'] as const) {
          await page.emulateMedia({ colorScheme });
          const background = colorScheme === 'dark' ? 'rgb(27, 27, 31)' : 'rgb(255, 255, 255)';
          await page.waitForFunction(`getComputedStyle(document.body).backgroundColor === '${background}'`);
          for (const width of [375, 1_400]) {
            await page.setViewportSize({ width, height: 800 });
            const overflow = 'document.documentElement.scrollWidth - document.documentElement.clientWidth';
            t.equal(await page.evaluate(overflow), 0, `/${file} at ${width} px, ${colorScheme}`);
          }
        }
      }
    });

    await t.test('the navigation lists the pages of docs/README.md, in their order', async (t) => {
      await open('');
      await page.getByRole('link', { name: 'Tutorial', exact: true }).click();
      await sidebar.getByRole('link', { name: 'Transactions' }).click();
      await heading(page, 'Transactions');
      const contents = readFileSync(path.join(root, 'docs/README.md'), 'utf8');
      const titles = [...contents.matchAll(/^\| \[(.+?)\]\(/gm)].map(([, title]) => title);
      const shown = await sidebar.locator('a').allTextContents();
      t.strictSame(
        shown.filter((title) => title !== 'JavaScript API'),
        titles,
      );
    });

    await t.test('on a phone, the menu leads to another page', async (t) => {
      await open('TRANSACTIONS.html', 375);
      await page.getByRole('button', { name: 'Menu', exact: true }).click();
      await sidebar.getByRole('link', { name: 'Backup and restore' }).click();
      await heading(page, 'Backup');
      t.equal(page.url(), `${home}BACKUP.html`);
    });

    await t.test('a deployment file can be read and downloaded', async (t) => {
      await open('PRODUCTION.html');
      await page.locator('main a[href*="deploy/kvd.service"]').first().click();
      await heading(page, 'kvd.service');
      const [download] = await Promise.all([
        page.waitForEvent('download'),
        page.getByRole('link', { name: 'Download the file' }).click(),
      ]);
      t.equal(download.suggestedFilename(), 'kvd.service');
      t.same(readFileSync(await download.path()), readFileSync(path.join(root, 'docs/deploy/kvd.service')));
    });

    await t.test('the first search result is the page about the subject', async (t) => {
      for (const [query, pages] of Object.entries(SEARCHES)) {
        await open('');
        await page.getByRole('button', { name: 'Search' }).click();
        await page.locator('#localsearch-input').fill(query);
        const link = await page.locator('#localsearch-list a').first().getAttribute('href');
        const found = link?.slice(BASE.length).replace(/#.*/, '') ?? '';
        t.ok(pages.includes(found), `"${query}" finds ${found}`);
      }
    });

    await t.test('the API reference covers every entry point, and hides internal members', async (t) => {
      for (const [name, text] of [
        ['connect', 'KVD_UNAVAILABLE'],
        ['KvdClient', 'revisionAt'],
        ['startReplica', 'ReplicaOptions'],
        ['startCluster', 'TestCluster'],
        ['KvdLevel', 'abstract-level'],
      ] as const) {
        await open('');
        await page.locator('.VPNavBarMenu').getByRole('link', { name: 'API reference' }).click();
        await page
          .getByRole('main')
          .getByRole('link', { name: new RegExp(`^${name}`) })
          .click();
        await heading(page, name);
        t.match(await page.getByRole('main').innerText(), text, name);
        t.ok(await sidebar.getByRole('link', { name, exact: true }).isVisible(), 'it is in the navigation');
      }
      await open('api/kvd/interfaces/Job.html');
      const job = await page.getByRole('main').innerText();
      t.match(job, 'setProgress');
      t.notMatch(job, 'markLost');
    });

    await t.test('the playground runs', async (t) => {
      await open('');
      await page.locator('.VPNavBarMenu').getByRole('link', { name: 'Playground' }).click();
      await page.waitForFunction('window.playground?.steps === 0');
      await page.getByRole('button', { name: 'Put: replica 1', exact: true }).click();
      await page.waitForFunction('window.playground.steps === 1');
      t.match(page.url(), `${home}playground/`);
    });

    // The browser reaches only 127.0.0.1, so an external font or script would be among these.
    t.strictSame(errors, [], 'no page logged an error');
  });
});

function heading(page: Page, name: string): Promise<void> {
  return page.getByRole('heading', { level: 1, name }).waitFor();
}

/** Serves the files of `directory` under BASE, and resolves with the URL of the home page. */
async function serve(t: Test, directory: string): Promise<string> {
  const server = createServer((request, response) => {
    const { pathname } = new URL(request.url ?? '', 'http://127.0.0.1');
    if (!pathname.startsWith(BASE)) {
      // Browsers ask for /favicon.ico on their own.
      response.writeHead(pathname === '/favicon.ico' ? 204 : 404).end();
      return;
    }
    const file = path.join(directory, pathname.replace(/\/$/, '/index.html').slice(BASE.length));
    const type = CONTENT_TYPES[path.extname(file)] ?? 'application/octet-stream';
    readFile(file).then(
      (content) => response.writeHead(200, { 'content-type': type }).end(content),
      () => response.writeHead(404).end(),
    );
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => {
    server.closeAllConnections();
    server.close();
  });
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}${BASE}`;
}
