/** `kvctl recover`: plans and makes a new cluster from data directories. Asks no replica. */
import type { Recovery } from '@kvd/store';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Store, withStore } from '../backup/with-store.js';
import { flag, many, maybe } from '../cli/option-kinds.js';
import { NEW_CLUSTER } from '../cli/peers.js';
import { type Args, command, type Rows } from '../cli/table.js';
import type { Context } from '../context.js';
import { EXIT, refused } from '../errors.js';

const survivors = {
  directories: many('data directories of survivors, which must not run; they are only read'),
  scratch: maybe('copy the directories to here; needs as much room [the temporary directory]'),
};

/** It draws tables, which other commands need not load. */
const planTexts = () => import('../backup/recovery-plan.js');

export const RECOVERY: Rows = {
  'recover plan <directories..>': command({
    about: 'show what is left and what may be lost',
    uses: [],
    has: survivors,
    more: 'Exits with 1 when an acknowledged write may be lost.',
    run: (context, args) =>
      withRecovery(context, args, async ({ plan }) => {
        const { planJson, planText } = await planTexts();
        await context.out.result(planJson(plan), planText(plan));
        return plan.nothingLost ? EXIT.done : EXIT.negative;
      }),
  }),

  'recover apply <directories..>': command({
    about: 'make a new cluster as planned',
    uses: [],
    has: {
      directories: survivors.directories,
      ...NEW_CLUSTER,
      'accept-loss': flag('go on even if acknowledged writes may be lost'),
      scratch: survivors.scratch,
    },
    run: (context, args) =>
      withRecovery(context, args, async (recovery, { DEFAULT_REVISION_STEP }) => {
        const { nothingLost } = recovery.plan;
        const missing = (await planTexts()).missingText(recovery.plan);
        if (!nothingLost && !args.acceptLoss)
          throw refused(`${missing.join(' ')} Read the plan; --accept-loss goes on anyway.`);
        const { data: directory, peers: members, revisionStep = DEFAULT_REVISION_STEP } = args;
        const {
          clusterId,
          directories: made,
          ...rest
        } = await recovery.seed({ directory, members, revisionStep });
        const directories = made.map(({ replicaId, incarnation, path }) => ({
          replica: replicaId,
          incarnation,
          path,
        }));
        const lines = [
          `new cluster ${clusterId}: ${rest.keys} keys, revision ${rest.revision}, contents ${rest.contentHash}`,
          ...directories.map(({ replica, path }) => `  replica ${replica}: ${path}`),
          ...missing,
          'An archive of the old cluster does not follow this one: give kvctl archive run a new folder.',
        ];
        await context.out.result({ cluster: clusterId, nothingLost, ...rest, directories }, lines.join('\n'));
      }),
  }),
};

/** Runs `work` on private copies of the directories. They are removed at the end, also after a signal. */
function withRecovery<T>(
  { out }: Context,
  { directories, scratch }: Args<typeof survivors>,
  work: (recovery: Recovery, store: Store) => Promise<T>,
): Promise<T> {
  return withStore(async (store) => {
    const place = makeScratch(scratch ?? tmpdir());
    const remove = (): void => rmSync(place, { recursive: true, force: true });
    const end = (signal: NodeJS.Signals): void => {
      remove();
      process.kill(process.pid, signal);
    };
    process.once('SIGINT', end).once('SIGTERM', end);
    try {
      const recovery = await store.openRecovery(directories, {
        scratch: place,
        onWait: (reason) => {
          if (reason !== null) out.note(`waits for the disk: ${reason}`);
        },
      });
      try {
        return await work(recovery, store);
      } finally {
        await recovery.close();
      }
    } finally {
      process.off('SIGINT', end).off('SIGTERM', end);
      remove();
    }
  }, 'RECOVER');
}

function makeScratch(parent: string): string {
  try {
    return mkdtempSync(join(parent, 'kvctl-recover-'));
  } catch (error) {
    throw refused(`the directories cannot be copied to ${parent}: ${(error as Error).message}`);
  }
}
