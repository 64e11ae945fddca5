/** Drills that pause replicas (SIGSTOP, SIGCONT), or set their wall clocks. */
import { writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import path from 'node:path';
import { connect } from '@kvd/client';
import { type Drill, FIVE_REPLICAS, rounds } from '../drill.js';
import type { Stage } from '../stage.js';
import { AbandonedLease } from '../tools/abandoned-lease.js';

const HOUR_MS = 3_600_000;
const MINUTE_MS = 60_000;
const SEEN_MS = 5_000;
const POLL_MS = 50;
const CONNECT_MS = 20_000;
const OPERATION_MS = 10_000;
/** Long enough for the clock to jump, and for the jump to be seen. */
const LEASE_MS = 2_000;

export const pauseLeader: Drill = {
  ...FIVE_REPLICAS,
  name: 'pause-leader',
  about: 'SIGSTOP to the leader until another one leads, then SIGCONT: it must not answer with old data',
  inflict: rounds(async (stage) => {
    const victim = await stage.leader();
    stage.inject(`replica ${victim}, the leader, paused`);
    stage.cluster.pause(victim);
    await stage.leader();
    await stage.pause(500, 1_500);
    stage.inject(`replica ${victim} goes on`);
    stage.cluster.resume(victim);
    await stage.ready(victim);
    await stage.pause(200, 700);
  }),
};

export const slowFollower: Drill = {
  ...FIVE_REPLICAS,
  name: 'slow-follower',
  about: 'one follower is paused again and again, as on an overloaded machine: the others do not wait for it',
  async inflict(stage) {
    const victim = stage.pickOne(stage.others(await stage.leader()));
    do {
      stage.inject(`replica ${victim} stalls`);
      stage.cluster.pause(victim);
      await stage.pause(100, 1_200);
      stage.cluster.resume(victim);
      await stage.pause(50, 300);
    } while (!stage.isOver);
  },
};

export const clockJump: Drill = {
  ...FIVE_REPLICAS,
  name: 'clock-jump',
  about:
    'the wall clocks of the leader and of others jump by hours, forward and back: no session and no lease ends early, and a lease that nobody renews ends in time',
  environment(dir, id) {
    // A URL has no blanks, at which NODE_OPTIONS would be split.
    const preload = `--import=${new URL('../tools/shifted-clock.js', import.meta.url).href}`;
    const options = [process.env.NODE_OPTIONS, preload].filter((option) => option !== undefined);
    return { NODE_OPTIONS: options.join(' '), KVCTL_DRILL_CLOCK_FILE: clockFile(dir, id) };
  },
  prepare(stage) {
    for (const id of stage.ids) setClock(stage, id, 0);
  },
  async inflict(stage) {
    const timeouts = { timeoutMs: OPERATION_MS, connectTimeoutMs: CONNECT_MS };
    const kv = await connect({ endpoints: stage.cluster.endpoints, name: 'lease', ...timeouts });
    try {
      let round = 0;
      do {
        await jump(stage, await AbandonedLease.grant(kv, `leased/${++round}/`, LEASE_MS));
      } while (!stage.isOver);
    } finally {
      await kv.close();
    }
  },
  async examine(stage) {
    const expired = stage.load.errors.get('KVD_SESSION_EXPIRED') ?? 0;
    stage.check('no session ended early', expired === 0, `${expired} sessions expired`);
  },
};

/**
 * Sets the clocks wrong and right again. The lease must end while the leader's clock says that it is two
 * hours ago.
 */
async function jump(stage: Stage, lease: AbandonedLease): Promise<void> {
  const leader = await stage.leader();
  const others = stage.pick(stage.tolerated, stage.others(leader));
  stage.inject(`the clock of replica ${leader}, the leader, jumps an hour ahead`);
  setClock(stage, leader, HOUR_MS);
  await seesClock(stage, leader, HOUR_MS);
  await lease.keepAlive();
  await stage.pause(400, 900);
  stage.inject(`the clocks of replicas ${others.join(', ')} jump two hours back`);
  for (const id of others) setClock(stage, id, -2 * HOUR_MS);
  await stage.pause(400, 900);
  stage.inject(`the clock of replica ${leader} jumps back to two hours ago`);
  setClock(stage, leader, -2 * HOUR_MS);
  const { ok, detail } = await lease.end();
  stage.check('no lease ends early, and each ends', ok, detail);
  stage.inject('all clocks are right again');
  for (const id of stage.ids) setClock(stage, id, 0);
  await stage.pause(100, 400);
}

/** The file that says by how many ms the clock of a replica is off. */
function clockFile(dir: string, id: number): string {
  return path.join(dir, `replica-${id}.clock`);
}

function setClock(stage: Stage, id: number, offsetMs: number): void {
  writeFileSync(clockFile(stage.dir, id), String(offsetMs));
}

/**
 * Checks in the log of the replica that its clock has jumped. Each PUT of the chaos settings writes a line,
 * even when it changes nothing.
 */
async function seesClock(stage: Stage, id: number, offsetMs: number): Promise<void> {
  const deadlineMs = stage.now + SEEN_MS;
  let offBy = Number.NaN;
  while (stage.now < deadlineMs && !(Math.abs(offBy - offsetMs) < MINUTE_MS)) {
    await stage.call(id, 'PUT', '/v1/chaos', { failRate: 0 });
    await sleep(POLL_MS);
    const line = stage.cluster
      .log(id)
      .trimEnd()
      .split('\n')
      .findLast((text) => text.includes('"chaos-set"'));
    offBy = Date.parse(/"time":"([^"]+)"/.exec(line ?? '')?.[1] ?? '') - Date.now();
  }
  const ok = Math.abs(offBy - offsetMs) < MINUTE_MS;
  stage.check(
    'the clock really jumped',
    ok,
    `the log of replica ${id} is ${Math.round(offBy / MINUTE_MS)} minutes ahead`,
  );
}
