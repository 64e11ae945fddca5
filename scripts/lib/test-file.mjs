// Runs one test file in its own process and reads the TAP that it prints.
import { writeFileSync } from 'node:fs';
import { setPriority } from 'node:os';
import path from 'node:path';
import { inspect } from 'node:util';
import { Parser } from 'tap-parser';
import { root, run } from './run.mjs';
import { Scratch } from './scratch.mjs';
import { sourceLineAt, withSourceLocations } from './source-locations.mjs';
import { isAllowedSkip } from './allowed-skips.mjs';
import { isLong } from './suites.mjs';

const slowMs = 2_000;
/** At its time limit, a file is asked to report what it waits for. If it does not end, it is killed this much later. */
const graceMs = 10_000;
const main = path.join(root, 'scripts/lib/test-main.mjs');

/**
 * Sets the priority of a test file's process. Linux divides the processor among sessions first, and each test
 * file is a session, so there the session gets the priority too.
 */
function prioritize(pid, priority) {
  setPriority(pid, priority);
  try {
    writeFileSync(`/proc/${pid}/autogroup`, String(priority));
  } catch {
    // Not Linux, or autogroups are off.
  }
}

/**
 * Runs a test file. Resolves with the numbers of passed, failed and skipped tests and a report.
 *
 * @param bundle the compiled file (bundle-tests.mjs)
 * @param options.isFullSize whether the large cases run (test/support/scale.ts)
 * @param options.isSearch whether randomized tests use their larger size
 * @param options.updatesPins whether a planted bug with a missing or stale pin gets a new one
 * @param options.seed the file's KVD_TEST_SEED, or undefined for the fixed seeds
 * @param options.timeoutS the time after which the file fails
 * @param options.failOnSkip whether a skip that allowed-skips.mjs does not list is a failure
 * @param options.grep a regular expression that selects top-level tests by their names
 * @param options.showsOutput whether the report of a file that passes includes what the file has printed
 */
export async function runTestFile(
  file,
  bundle,
  { priority, isFullSize, isSearch, updatesPins, seed, timeoutS, failOnSkip, grep, showsOutput },
) {
  const counts = { passed: 0, failed: 0, skipped: 0 };
  const notes = [];
  const failures = [];
  const parser = new Parser();
  parser.on('assert', (result) => {
    if (!result.skip && !result.todo) counts[result.ok ? 'passed' : 'failed']++;
    if (result.time > slowMs) notes.push(`      ${seconds(result.time)}  ${result.name}\n`);
  });
  onSkip(parser, (name, reason) => {
    // tap reports a test that --grep has left out as a skip.
    if (grep !== undefined && reason.startsWith('filter: ')) return;
    if (failOnSkip && !isAllowedSkip(file, reason)) {
      counts.failed++;
      failures.push(`    x ${name}: skipped (${reason}), which scripts/lib/allowed-skips.mjs does not allow`);
    } else {
      counts.skipped++;
      notes.push(`      skipped: ${name} (${reason})\n`);
    }
  });
  collectFailures(parser, failures, []);
  parser.on('bailout', (reason) => failures.push(`    x bail out: ${reason}`));
  parser.on('extra', (text) => {
    const output = indent(text.trimEnd(), 6);
    if (showsOutput) notes.push(`${output}\n`);
    else failures.push(output);
  });

  const startedAt = performance.now();
  const options = { isFullSize, isSearch, updatesPins, seed, timeoutS, grep };
  const { exitCode, interrupted, isTimedOut } = await runInScratch(file, bundle, options, (child) => {
    prioritize(child.pid, priority);
    child.stdout.pipe(parser);
    child.stderr.on('data', (text) => notes.push(text));
  }).catch((error) => {
    counts.failed++;
    failures.push(`    x the file could not be run\n${indent(error.stack, 8)}`);
    return { exitCode: 1, interrupted: false };
  });
  if (isTimedOut) {
    counts.failed++;
    failures.unshift(`    x the file did not end within ${timeoutS} s`);
  }
  const isEmpty = grep === undefined && Object.values(counts).every((count) => count === 0);
  if (!interrupted && counts.failed === 0 && (isEmpty || exitCode !== 0)) {
    counts.failed++;
    failures.push(
      exitCode === 0 ? '    x the file has no tests' : `    x the file ended with exit code ${exitCode}`,
    );
  }
  const told = Object.entries(counts)
    .filter(([, count]) => count > 0)
    .map(([kind, count]) => `${count} ${kind}`);
  const state = counts.failed > 0 ? 'FAIL' : interrupted ? 'stop' : 'ok  ';
  const title = `${state}  ${file}  ${told.join(', ')}`;
  const durationMs = performance.now() - startedAt;
  const report = [
    notes.join('').trimEnd(),
    `${title}  ${seconds(durationMs)}`,
    ...(counts.failed > 0 ? failures : []),
  ];
  return {
    ...counts,
    interrupted,
    durationMs,
    report: withSourceLocations(report.filter(Boolean).join('\n')),
  };
}

/** Runs the file with a temporary folder of its own, which goes in any case. */
async function runInScratch(
  file,
  bundle,
  { isFullSize, isSearch, updatesPins, seed, timeoutS, grep },
  onSpawn,
) {
  const scratch = new Scratch(file);
  let timer;
  let isTimedOut = false;
  try {
    const result = await run(process.execPath, [main, file, bundle], {
      env: {
        ...withoutTap(process.env),
        // Loading extra CA certificates doubles the startup time of Node.js. Only long files reach a registry.
        ...(isLong(file) ? {} : { NODE_EXTRA_CA_CERTS: undefined }),
        PATH: `${path.dirname(process.execPath)}${path.delimiter}${process.env.PATH}`,
        KVD_TEST_FULL: isFullSize ? '1' : undefined,
        KVD_TEST_SEARCH: isSearch ? '1' : undefined,
        KVD_TEST_SEED: seed,
        KVD_UPDATE_PINS: updatesPins ? '1' : undefined,
        TAP: '1',
        TAP_GREP: grep === undefined ? undefined : `/${grep}/`,
        // tap would remove a test's folder before the teardown that stops the replica which writes there.
        TAP_SAVE_FIXTURE: '1',
        // The runner's timer also covers a file that is stuck in a loop, or stays alive after its last test.
        TAP_TIMEOUT: '0',
        TMPDIR: scratch.directory,
      },
      stdio: ['ignore', 'pipe', 'pipe'],
      onSpawn(child) {
        onSpawn(child);
        timer = setTimeout(() => {
          isTimedOut = true;
          child.kill('SIGALRM');
          timer = setTimeout(() => child.kill('SIGKILL'), graceMs);
        }, timeoutS * 1000);
        // A process that the file left behind may hold its output open, and the runner would wait for that forever.
        child.on('exit', () => {
          endGroup(child.pid);
          scratch.killProcesses();
        });
      },
    });
    return { ...result, isTimedOut };
  } finally {
    clearTimeout(timer);
    scratch.remove();
  }
}

function endGroup(pid) {
  try {
    process.kill(-pid, 'SIGKILL');
  } catch {
    // It has ended.
  }
}

/** Removes the settings of an outer tap, which would change how this one runs. */
function withoutTap(env) {
  return Object.fromEntries(Object.entries(env).filter(([name]) => !/^TAP(_|$)/.test(name)));
}

/** Reports every test or assertion that is skipped or marked as to do, however deeply it is nested. */
function onSkip(parser, listener) {
  parser.on('child', (child) => onSkip(child, listener));
  parser.on('assert', ({ name, skip, todo }) => {
    const reason = skip || todo;
    if (reason) listener(name, reason === true ? 'no reason given' : reason);
  });
}

/** Collects the innermost failures, each with the names of the tests around it. */
function collectFailures(parser, failures, names) {
  let reported = 0;
  parser.on('child', (child) => {
    const inner = collectFailures(child, failures, [...names, child.name]);
    child.on('complete', () => {
      reported += inner();
    });
  });
  let before = 0;
  parser.on('assert', (result) => {
    const hasInner = reported > before;
    before = reported;
    if (result.ok || result.skip || result.todo || hasInner) return;
    reported = ++before;
    const title = [...names, result.name].filter((name, i, all) => name !== all[i - 1]).join(' > ');
    failures.push(`    x ${title}\n${describe(result.diag)}`);
  });
  return () => reported;
}

/** Whatever a test threw or compared may be in `diag`: also what refers to itself. */
function describe(diag) {
  if (!diag) return '';
  // tap's `source` is an excerpt of the bundle.
  const { at, diff, source: _source, stack, ...rest } = diag;
  const where = at?.fileName ? `at ${at.fileName}:${at.lineNumber}:${at.columnNumber}` : '';
  const others = Object.entries(rest)
    .filter(([name]) => !['externalID', 'jobId', 'typeName'].includes(name))
    .map(([name, value]) => `${name}: ${textOf(value)}`);
  return [where, sourceLineAt(where), ...others, diff, withoutTapFrames(stack)]
    .filter((part) => part)
    .map((part) => indent(textOf(part).trimEnd(), 8))
    .join('\n');
}

function withoutTapFrames(stack) {
  if (typeof stack !== 'string') return stack;
  return withSourceLocations(stack).replace(/^.*node_modules[\\/]@tapjs[\\/].*\n?/gm, '');
}

function textOf(value) {
  return typeof value === 'string' ? value : inspect(value, { depth: 2, maxStringLength: 1_000 });
}

function seconds(ms) {
  return `${(ms / 1000).toFixed(1)} s`;
}

function indent(text, width) {
  return text.replace(/^/gm, ' '.repeat(width));
}
