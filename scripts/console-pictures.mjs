// node scripts/console-pictures.mjs [NAME…]: takes the screenshots of the console and the playground in docs/images,
// on a temporary local cluster: all of them, or those named, such as console-cluster. Requires Chromium.
import { execFileSync, spawnSync } from 'node:child_process';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { chromium } from 'playwright-core';
import { ephemeralPorts } from '../packages/common/processes/dist/index.js';
import { root } from './lib/run.mjs';

const REPLICAS = 3;
const BYTES_MAX = 200_000;
/** The charts have a value for each 15 s. */
const CHART_MS = 100_000;
/** The solution of the exercise in the picture of the playground. */
const PLAYGROUND_MOVES = 'put.1 pass.accept.1.3 stand.2 pass.prepare.2.3 pass.promise.3.2 pass.accept.2.3';
const isWanted = (name) => process.argv.length === 2 || process.argv.slice(2).includes(name);
const images = path.join(root, 'docs/images');
const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'kvd-pictures-'));
const kvctl = (...words) =>
  execFileSync(process.execPath, [path.join(root, 'bin/kvctl'), ...words], { encoding: 'utf8' });
const cluster = (...words) => kvctl('cluster', '--dir', directory, ...words);

const [port] = await ephemeralPorts(1);
const endpoints = `127.0.0.1:${port}`;
cluster('up', '--replicas', String(REPLICAS), '--port', String(port));
const browser = await chromium.launch({
  executablePath: execFileSync('which', ['chromium'], { encoding: 'utf8' }).trim(),
});
try {
  await writeSampleData();
  const page = await browser.newPage({ viewport: { width: 1200, height: 760 }, colorScheme: 'light' });
  const open = (location) => page.goto(`http://${endpoints}/#/${location}`);

  await open('protocol');
  await page.getByRole('button', { name: 'Trace a write' }).click();
  await page
    .getByText(/Replica \d responds/)
    .first()
    .waitFor({ timeout: 60_000 });
  await screenshot(page, 'console-protocol');

  await page.setViewportSize({ width: 1200, height: 912 });
  const run = new URLSearchParams({ broken: 'promise-hides-entries', moves: PLAYGROUND_MOVES });
  await page.goto(`http://${endpoints}/console/playground.html#${run.toString()}`);
  await page.getByText('Safety violation.').waitFor();
  await screenshot(page, 'playground');

  if (isWanted('console-cluster')) await photographCluster(page);
} finally {
  await browser.close();
  cluster('down');
  fs.rmSync(directory, { recursive: true, force: true });
}

async function photographCluster(page) {
  await generateLoad(CHART_MS / 2);
  cluster('kill', 'leader');
  await generateLoad(CHART_MS / 2);
  await page.setViewportSize({ width: 1200, height: 940 });
  await page.goto(`http://${runningAddress()}/#/cluster`);
  await page.getByText('Available, with warnings').waitFor({ timeout: 60_000 });
  await page.locator('.chart canvas').last().waitFor();
  await screenshot(page, 'console-cluster');
}

async function screenshot(page, name) {
  if (!isWanted(name)) return;
  const file = path.join(images, `${name}.png`);
  await page.screenshot({ path: file, animations: 'disabled' });
  const { size } = fs.statSync(file);
  if (size > BYTES_MAX) throw new Error(`${file} has ${size} bytes`);
  console.log(`${path.relative(root, file)} ${size}`);
}

/** Returns the address of a running replica. */
function runningAddress() {
  const words = [path.join(root, 'bin/kvctl'), 'cluster', '--dir', directory, 'status'];
  const { stdout } = spawnSync(process.execPath, words, { encoding: 'utf8' });
  return /\S+(?= +running)/.exec(stdout)[0];
}

/** Generates a rising and falling request rate for the charts. */
async function generateLoad(ms) {
  const url = `http://${runningAddress()}/v1/kv/shop/stock/apple`;
  const began = performance.now();
  while (performance.now() - began < ms) {
    const body = String(Math.round(120 + 60 * Math.sin(performance.now() / 9_000)));
    await Promise.allSettled([fetch(url, { method: 'PUT', body }), fetch(url), fetch(url)]);
    await setTimeout(10 + 0.3 * Number(body));
  }
}

/** Writes realistic sample data with a history. */
async function writeSampleData() {
  const at = ['-e', endpoints];
  const put = (key, value, principal, reason) =>
    kvctl(...at, 'put', key, value, '--principal', principal, '--reason', reason);
  put('shop/opening-hours', '{"days":"Mon-Sat","from":9,"to":18}', 'ada', 'moved from the old system');
  put('shop/opening-hours', '{"days":"Mon-Sun","from":9,"to":18}', 'bob', 'open on Sundays in December');
  put('shop/prices/apple', '0.40', 'ada', 'new prices');
  put('shop/prices/pear', '0.55', 'ada', 'new prices');
  put('shop/stock/apple', '120', 'till-3', 'sold');
  put('shop/address', '12 Harbour Street', 'ada', 'moved from the old system');
}
