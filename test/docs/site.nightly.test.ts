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
  'state machine': ['guide/STATE-MACHINE.html'],
  TTL: ['guide/KEYS.html'],
  'point-in-time': ['guide/BACKUP.html'],
  'rate limit': ['guide/SECURITY.html', 'guide/JOBS.html'],
  'service discovery': ['guide/COORDINATION.html'],
  erasure: ['guide/PERSONAL-DATA.html'],
  ConnectOptions: ['reference/api/client.html'],
};
/** Pages with a hero, wide tables, images, diagrams and long signatures. */
const LAYOUT_SAMPLES = [
  '',
  'contents.html',
  'reference/HTTP.html',
  'guide/TOOLS.html',
  'internals/ARCHITECTURE.html',
  'reference/api/client.html',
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
  t.equal(code, 0, 'builds without dead links or unlisted pages', { stderr });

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
    const menu = page.locator('.VPNavBarMenu');
    /** Resolves with the page of each result. */
    const search = async (query: string): Promise<string[]> => {
      await open('');
      await page.evaluate('sessionStorage.clear()');
      await page.getByRole('button', { name: 'Search' }).click();
      await page.locator('#localsearch-input').fill(query);
      const results = page.locator('#localsearch-list a.result');
      await results.first().waitFor();
      const links = await Promise.all((await results.all()).map((link) => link.getAttribute('href')));
      return links.map((link) => link?.slice(BASE.length).replace(/#.*/, '') ?? '');
    };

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

    await t.test(
      'each part has a sidebar with the pages of its table of contents, in their order',
      async (t) => {
        const manual = titlesIn('docs/README.md');
        const referenceStart = manual.indexOf('JavaScript API');
        for (const [name, titles] of [
          ['Guide', manual.slice(0, referenceStart)],
          ['Reference', manual.slice(referenceStart)],
          ['Internals', ['Overview', ...titlesIn('docs/internals/README.md')]],
        ] as const) {
          await open('');
          await menu.getByRole('link', { name }).click();
          await sidebar.waitFor();
          t.strictSame(await sidebar.locator('a').allTextContents(), titles, name);
        }
      },
    );

    await t.test('the home page begins with the log', async (t) => {
      await open('');
      t.match(await page.locator('.VPFeature').first().innerText(), 'replicated log');
      t.match(await page.locator('pre').innerText(), 'openLog(');
    });

    await t.test('on a phone, the menu leads to another page', async (t) => {
      await open('guide/KEYS.html', 375);
      await page.getByRole('button', { name: 'Menu', exact: true }).click();
      await sidebar.getByRole('link', { name: 'Backup and recovery' }).click();
      await heading(page, 'Backup');
      t.equal(page.url(), `${home}guide/BACKUP.html`);
    });

    await t.test('a deployment file can be read and downloaded', async (t) => {
      await open('guide/DEPLOY.html');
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
        const [found = ''] = await search(query);
        t.ok(pages.includes(found), `"${query}" finds ${found}`);
      }
    });

    await t.test('the internals come last in a search', async (t) => {
      const parts = (await search('ballot')).map((file) =>
        file.startsWith('internals/') ? 'internals' : 'manual',
      );
      t.match(parts.join(' '), /^(manual )+(internals ?)+$/);
    });

    await t.test(
      'the API reference links the types of a signature, and hides internal members',
      async (t) => {
        await open('reference/api/');
        await sidebar.getByRole('link', { name: 'Client API' }).click();
        const signature = page.locator('code', {
          hasText: 'queues(options?: ReadOptions): Promise<QueueSummary[]>',
        });
        await signature.getByRole('link', { name: 'QueueSummary' }).click();
        await heading(page, 'Jobs API');
        t.equal(page.url(), `${home}reference/api/jobs.html#queuesummary`);
        const job = await page.getByRole('main').innerText();
        t.match(job, 'setProgress');
        t.notMatch(job, 'isEnded');
      },
    );

    await t.test('the playground runs', async (t) => {
      await open('');
      await menu.getByRole('link', { name: 'Playground' }).click();
      await page.waitForFunction('window.playground?.steps === 0');
      await page.getByRole('button', { name: 'Put: replica 1', exact: true }).click();
      await page.waitForFunction('window.playground.steps === 1');
      t.match(page.url(), `${home}playground/`);
    });

    // The browser reaches only 127.0.0.1, so an external font or script would be among these.
    t.strictSame(errors, [], 'no page logged an error');
  });
});

/** The titles in a table of contents. That of another README is followed by the titles in it. */
function titlesIn(readme: string): string[] {
  const rows = readFileSync(path.join(root, readme), 'utf8').matchAll(
    /^\| \[([^\]]+)\]\((\w[\w/-]*\.md)\) \|/gm,
  );
  return [...rows].flatMap(([, title = '', file = '']) =>
    file.endsWith('README.md') ? [title, ...titlesIn(path.join(path.dirname(readme), file))] : [title],
  );
}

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
