/** `kvctl recover` for directories of kvd/log: selects one survivor, and makes a copy of it a cluster of one. */
import { existsSync } from 'node:fs';
import { chmod, copyFile, mkdir, readdir, rename, rmdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { lockDirectory, LOG_SUBDIRECTORY, LOST_AND_FOUND } from '@kvd/log-directory';
import { inspectLog, type LogInspection, recoverLog } from '@kvd/log-library';
import { withScratchDirectory } from '../backup/scratch-directory.js';
import { EXIT, type ExitCode, refused } from '../errors.js';
import { makeDirectory, syncDirectory } from '../io/files.js';
import { tableOf } from '../io/fitted-table.js';
import type { Output } from '../io/output.js';
import { refuse, refuseStoreOptions, type StoreOptions } from './refusals.js';
import { ballotText, damageLines } from './text.js';

interface PlanArgs extends StoreOptions {
  readonly directories: readonly string[];
  readonly scratch: string | undefined;
}

interface Survivor extends LogInspection {
  readonly directory: string;
}

interface Plan {
  readonly survivors: readonly Survivor[];
  readonly selected: Survivor;
  /** Other voters may have committed what the selected replica never received. */
  readonly nothingLost: boolean;
}

const POSSIBLE_LOSS = 'MAY BE LOST: acknowledged commands that never reached the selected replica.';
const NO_LOSS = 'No acknowledged command is lost, unless this is an old copy of the directory.';
const WITHOUT_SURVIVOR = 'restore a backup, which replayLog() can make of what is still readable';

/** One is enough, because the inspection refuses those that are not. */
export function areLogs(directories: readonly string[]): boolean {
  return directories.some((directory) => existsSync(join(directory, LOG_SUBDIRECTORY)));
}

export async function printPlan(out: Output, args: PlanArgs): Promise<ExitCode> {
  const { survivors, selected, nothingLost } = await makePlan(args);
  const rows = survivors.map((each) =>
    [each.directory, each.id ?? '?', ballotText(each), each.index, each.committedIndex].map(String),
  );
  const lines = [
    tableOf(['directory', 'replica', 'ballot', 'index', 'committed'], rows).toString(),
    ...survivors.flatMap(problemLines),
    `recover ${selected.directory}, which keeps the commands through index ${selected.index}`,
    nothingLost ? NO_LOSS : POSSIBLE_LOSS,
  ];
  const json = {
    cluster: selected.clusterId,
    nothingLost,
    selected: selected.directory,
    index: selected.index,
  };
  await out.result({ ...json, survivors }, lines.join('\n'));
  return nothingLost ? EXIT.done : EXIT.negative;
}

export async function applyPlan(
  out: Output,
  args: PlanArgs & { readonly data: string; readonly acceptLoss: boolean },
): Promise<void> {
  const { data } = args;
  const { selected, nothingLost } = await makePlan(args);
  if (!nothingLost && !args.acceptLoss)
    throw refused(`${POSSIBLE_LOSS} Review the plan; use --accept-loss to proceed anyway.`);
  const index = await recoverCopy(selected.directory, data);
  await out.result(
    { nothingLost, selected: selected.directory, index, directories: [{ replica: selected.id, path: data }] },
    `recovered ${selected.directory} through index ${index}\nopen ${data} as replica ${selected.id}, without peers and join`,
  );
}

async function makePlan(args: PlanArgs): Promise<Plan> {
  refuseStoreOptions(args);
  const survivors: Survivor[] = [];
  await withScratchDirectory(args.scratch, 'recover', async (scratch) => {
    for (const directory of args.directories)
      survivors.push({ directory, ...(await inspectLog({ data: directory, scratch }).catch(refuse)) });
  });
  const clusterIds = new Set(survivors.map(({ clusterId }) => clusterId).filter((id) => id !== ''));
  if (clusterIds.size > 1)
    throw refused(`the directories are of different clusters: ${[...clusterIds].join(', ')}`);
  const candidates = survivors.filter(({ recoverable }) => recoverable);
  if (candidates.length === 0)
    throw refused(`${survivors.flatMap(problemLines).join('; ')}; nothing was changed: ${WITHOUT_SURVIVOR}`);
  const selected = candidates.reduce((best, each) => (compareSurvivors(each, best) > 0 ? each : best));
  const voters = selected.members.filter(({ role }) => role !== 'learner');
  const wasOnlyVoter = voters.length === 1 && voters[0]?.id === selected.id;
  return { survivors, selected, nothingLost: wasOnlyVoter && selected.damage.length === 0 };
}

function problemLines(survivor: Survivor): string[] {
  const lines = damageLines(survivor);
  if (!survivor.recoverable)
    lines.push(
      `cannot be recovered${lines.length > 0 ? '' : ': it was removed from its cluster, or is empty'}`,
    );
  return lines.map((line) => `${survivor.directory}: ${line}`);
}

/**
 * Positive if `a` is the better survivor. The index alone would prefer a deposed leader, whose last commands have lost to
 * acknowledged ones of a higher ballot.
 */
function compareSurvivors(a: Survivor, b: Survivor): number {
  return (
    a.ballot.counter - b.ballot.counter ||
    a.ballot.replicaId - b.ballot.replicaId ||
    a.index - b.index ||
    b.damage.length - a.damage.length
  );
}

/** The copy gets its name only after the recovery, because until then it would start as a second copy of the old member. */
async function recoverCopy(survivor: string, data: string): Promise<number> {
  const [source, target] = [join(survivor, LOG_SUBDIRECTORY), join(data, LOG_SUBDIRECTORY)];
  if (existsSync(target))
    throw refused(`${data} has a log already; nothing was changed: use another directory`);
  const isNew = !existsSync(data);
  makeDirectory(data);
  try {
    const index = await withScratchDirectory(data, 'recover', async (scratch) => {
      const copy = join(scratch, LOG_SUBDIRECTORY);
      const lock = await lockDirectory(source, 'shared');
      await copyAsWritable(source, copy).finally(() => lock.release());
      const recovered = await recoverLog({ data: scratch }).catch(refuse);
      await rename(copy, target);
      return recovered.index;
    });
    await syncDirectory(data);
    return index;
  } catch (error) {
    if (isNew) await rmdir(data).catch(() => undefined);
    throw error;
  }
}

/** The source may be write-protected. */
async function copyAsWritable(from: string, to: string): Promise<void> {
  const info = await stat(from);
  if (!info.isDirectory()) {
    await copyFile(from, to);
    return chmod(to, 0o600);
  }
  await mkdir(to, { mode: 0o700 });
  for (const name of await readdir(from))
    if (!['reserve', 'set-aside', LOST_AND_FOUND].includes(name))
      await copyAsWritable(join(from, name), join(to, name));
}
