/** Opens the console of a replica in Chromium, as its users do. */
import { spawnSync } from 'node:child_process';
import { type BrowserContext, chromium, type Page } from 'playwright-core';
import type { Test } from 'tap';
import { PROGRAM } from './browser.js';
import { kvctlBin, runProgram } from '../../support/cluster.js';

const WAIT_MS = 60_000;

/** Errors that pages logged to the browser console, except for fetches that failed while a replica was down. */
export const pageErrors: string[] = [];

/** Opens a browser that is closed when the test ends. It can reach only 127.0.0.1. */
export async function openBrowser(t: Test): Promise<BrowserContext> {
  const browser = await chromium.launch({
    executablePath: spawnSync('which', [PROGRAM ?? ''])
      .stdout.toString()
      .trim(),
    args: ['--no-sandbox', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'],
  });
  t.teardown(() => browser.close());
  const context = await browser.newContext();
  context.setDefaultTimeout(WAIT_MS);
  return context;
}

export async function openConsole(context: BrowserContext, port: number, place = ''): Promise<Page> {
  const page = await context.newPage();
  page.on('pageerror', (error) => pageErrors.push(error.message));
  page.on('console', (message) => {
    const isGone =
      /net::ERR_(CONNECTION|SOCKET|EMPTY|INCOMPLETE|CONTENT_LENGTH|NETWORK|ABORTED)|a status of 503/.test(
        message.text(),
      );
    if (message.type() === 'error' && !isGone) pageErrors.push(`${message.text()} ${message.location().url}`);
  });
  await page.goto(`http://127.0.0.1:${port}/${place}`);
  return page;
}

/** Runs a command that the page shows, as it is shown. */
export async function runShownCommand(page: Page, name: RegExp): ReturnType<typeof runProgram> {
  const [, ...words] = (await page.getByRole('button', { name }).innerText()).trim().split(/\s+/);
  return runProgram(kvctlBin, words);
}
