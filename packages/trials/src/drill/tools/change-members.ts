/** Changes members for drills, and waits until each change is done. */
import type { MemberChange, MemberReport, MembersReport } from '@kvd/protocol';
import type { Stage } from '../stage.js';

/** Long enough for an election in between. */
const REQUEST_MS = 10_000;
const POLL_MS = 1_000;
const DONE_MS = 30_000;

/** Makes a change and waits until it is done. @throws Error when that takes too long */
export async function changeMembers(stage: Stage, change: MemberChange): Promise<void> {
  const client = new stage.parts.members.MembersClient(stage.cluster.endpoints, REQUEST_MS);
  await client.request({ change, plan: false, force: false });
  let missing = '';
  const isDone = await stage.cluster.waitFor(DONE_MS, async () => {
    const report = await ask(stage);
    if (report === null) return false;
    const progress = stage.parts.members.progressOf(change, report, 0);
    missing = progress.stage;
    return progress.isDone;
  });
  if (!isDone)
    throw new Error(stage.cluster.surprises[0] ?? `a change is not done after ${DONE_MS} ms: ${missing}`);
}

/** Starts one more replica. Returns its id once the leader knows it. @throws Error when it never does */
export async function joinOne(stage: Stage): Promise<number> {
  const id = await stage.cluster.join();
  const isThere = await stage.cluster.waitFor(DONE_MS, async () => {
    return (await ask(stage))?.waiting.some((replica) => replica.id === id) ?? false;
  });
  if (!isThere) throw new Error(stage.cluster.surprises[0] ?? `the leader never heard of replica ${id}`);
  return id;
}

/**
 * Waits until a replica that lost its disk votes again, with another incarnation than `before`, and records
 * the result.
 */
export async function votesAgain(stage: Stage, id: number, before: string): Promise<void> {
  const fromMs = stage.now;
  let found: MemberReport | undefined;
  const isVoter = await stage.cluster.waitFor(DONE_MS, async () => {
    const report = await ask(stage);
    found = report?.members.find((member) => member.id === id);
    return found?.role === 'voter' && found.incarnation !== before && report?.done === true;
  });
  const ms = Math.round(stage.now - fromMs);
  const detail = isVoter
    ? `replica ${id} votes after ${ms} ms`
    : `replica ${id}: ${found?.note ?? 'no answer'}`;
  stage.check('a replica that lost its disk votes again', isVoter, detail);
}

/**
 * With --readmit manual: waits until the leader says that the replica waits for kvctl member readmit. @throws
 * Error when it does not
 */
export async function waitsForReadmit(stage: Stage, id: number): Promise<void> {
  let note = '';
  const waits = await stage.cluster.waitFor(DONE_MS, async () => {
    note = (await ask(stage))?.members.find((member) => member.id === id)?.note ?? note;
    return note.includes('member readmit');
  });
  if (!waits)
    throw new Error(stage.cluster.surprises[0] ?? `replica ${id} does not wait to be admitted: ${note}`);
}

/** Returns null when nobody answers. */
async function ask(stage: Stage): Promise<MembersReport | null> {
  try {
    return await new stage.parts.members.MembersClient(stage.cluster.endpoints, POLL_MS).ask();
  } catch {
    return null;
  }
}
