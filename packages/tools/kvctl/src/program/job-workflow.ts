/**
 * Runs a job as a workflow, for `kvctl queue work --workflow`. The program runs once per round. It writes what it wants
 * to wait for to a file and exits. When all of those waits have ended, the next round begins, and the program finds
 * their outcomes in another file. A round that requests no wait is the last.
 *
 * Rule: the requests of a round are stored as a step.
 * Why: the handler starts again after each suspension, and must not run the program again for earlier rounds.
 */
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { type Job, type JsonText, type KvdClient, KvdError } from '@kvd/client';
import { joinJsonMembers, parseStoredWait, queuePrefix, waitsPrefix } from '@kvd/store-protocol';
import { type JobRequest, parseJobRequests } from './job-requests.js';

/** Runs the program with these additional environment variables, and returns its exit code. */
type RunProgram = (env: Readonly<Record<string, string>>) => Promise<number>;

export interface ProgramEnd {
  readonly exitCode: number;
  readonly result?: JsonText | undefined;
}

/** The error of a round's step. The next attempt runs that round again. */
export class RoundFailed extends Error {
  constructor(readonly exitCode: number) {
    super(`the program exited with ${exitCode}`);
  }
}

/** The step of the last round. The job's result is not part of it, because it may take all the room that a step has. */
const NO_REQUESTS = '';

/** @throws Error: the program wrote an invalid request */
export async function runWorkflow(
  client: KvdClient,
  queue: string,
  job: Job,
  run: RunProgram,
): Promise<ProgramEnd> {
  let end: ProgramEnd | undefined;
  const runStep = async (round: number): Promise<string> => {
    const text = await runRound(round, round === 1 ? '{}' : await readWaits(client, queue, job.id), run);
    const [first] = parseJobRequests(text);
    if (first !== undefined && first.type !== 'result') return text;
    end = { exitCode: 0, result: first?.result };
    return NO_REQUESTS;
  };
  try {
    for (let round = 1; ;) {
      const requests = await job.step(`kvctl round ${round}`, () => runStep(round));
      if (end !== undefined) return end;
      // A worker was lost after the last round, and its result with it, so that round runs again.
      if (requests === NO_REQUESTS) continue;
      await job.all(parseJobRequests(requests).map((request) => (branch: Job) => waitFor(branch, request)));
      round += 1;
    }
  } catch (error) {
    if (error instanceof RoundFailed) return { exitCode: error.exitCode };
    throw error;
  }
}

/**
 * Returns the program's requests, unparsed.
 * @throws RoundFailed
 */
async function runRound(round: number, waits: string, run: RunProgram): Promise<string> {
  const directory = await mkdtemp(path.join(tmpdir(), 'kvctl-job-'));
  try {
    const waitsFile = path.join(directory, 'waits.json');
    const requestsFile = path.join(directory, 'requests.jsonl');
    await Promise.all([writeFile(waitsFile, `${waits}\n`), writeFile(requestsFile, '')]);
    const exitCode = await run({
      KVD_JOB_ROUND: String(round),
      KVD_JOB_WAITS: waitsFile,
      KVD_JOB_REQUESTS: requestsFile,
    });
    if (exitCode !== 0) throw new RoundFailed(exitCode);
    return await readFile(requestsFile, 'utf8');
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

/** The job's waits as a JSON object. They are read from their keys, so that long numbers keep all their digits. */
async function readWaits(client: KvdClient, queue: string, id: string): Promise<string> {
  const prefix = queuePrefix(queue) + waitsPrefix(id);
  const waits = new Map<string, string>();
  for await (const entry of client.scan({ prefix, consistency: 'linearizable' })) {
    const name = entry.key.slice(prefix.length);
    const wait = parseStoredWait(name, entry.text(), entry.modRevision);
    // A withdrawn wait, and one that a retry has reopened, have no outcome for the program.
    if (wait !== null && wait.reopened !== true) waits.set(name, entry.text());
  }
  return joinJsonMembers(waits);
}

async function waitFor(job: Job, request: JobRequest): Promise<void> {
  if (request.type === 'sleep') await job.sleep(request.name, request.ms);
  else if (request.type === 'waitFor') await job.waitFor(request.name, { timeoutMs: request.timeoutMs });
  else if (request.type === 'call')
    await job.call(request.name, request.queue, request.data, request.options).catch((error: unknown) => {
      // The program reads from the wait how the child has ended.
      if (!(error instanceof KvdError && error.code === 'KVD_JOB_FAILED')) throw error;
    });
}
