/**
 * Runs the commands of docs/guide/OPERATIONS.md as written and in order, on machines that are simulated by directories
 * (support/machines.ts). Before each section the test causes the problem that the section solves, such as a failed disk
 * or a lost machine.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { type Test, test } from 'tap';
import { root } from '../support/cluster.js';
import { Machines } from './support/machines.js';

const manual = readFileSync(path.join(root, 'docs/guide/OPERATIONS.md'), 'utf8');
const ANYWHERE = 'anywhere';
/** How long `member list` is retried until it shows the expected output. */
const LIST_MS = 20_000;

interface Page {
  readonly title: string;
  /** Causes the problem that the section solves. */
  readonly before?: (machines: Machines) => Promise<void>;
  /** Expected output of each `member list` in the section, in order. */
  readonly lists: readonly RegExp[];
  readonly shows?: Readonly<Record<string, RegExp>>;
  /** Machines whose replica is removed, and therefore exits with code 6. */
  readonly removed?: readonly string[];
}

const FOUNDERS = '1=10.0.0.1:15000,2=10.0.0.2:15000,3=10.0.0.3:15000';

const PAGES: readonly Page[] = [
  {
    title: '## List the members',
    async before(machines) {
      for (const id of [1, 2, 3]) {
        const command = `kvd --id ${id} --peers ${FOUNDERS} --data /var/lib/kvd`;
        await machines.run(`10.0.0.${id}`, command);
      }
    },
    lists: [/tolerates the crash of 1, the loss of 1 disk\n$/],
  },
  {
    title: '## Replace a failed disk',
    async before(machines) {
      await machines.kill('10.0.0.3');
      machines.loseDisk('10.0.0.3');
    },
    lists: [voters(1, 2, 3)],
  },
  {
    title: '## Replace a machine',
    before: (machines) => machines.kill('10.0.0.2'),
    lists: [/4 .*waiting.*kvctl member add 4/],
    shows: {
      'kvctl member plan replace 2 4': /1\. add replica 4.*[^]*2\. make replica 4 a voter and remove/,
      'kvctl member replace 2 4': /replica 4 is a voter, and replica 2 is no longer a member/,
    },
  },
  {
    title: '## Add members',
    lists: [/5 .*waiting[^]*6 .*waiting/],
    shows: {
      'kvctl member add 6': /replica 6 is a voter\ntolerates the crash of 2, the loss of 2 disks/,
    },
  },
  {
    title: '## Remove members',
    lists: [],
    shows: {
      'kvctl member plan remove 6': /after: tolerates the crash of 1, the loss of 1 disk/,
      'kvctl member remove 5': /replica 5 is no longer a member/,
    },
    removed: ['10.0.0.5', '10.0.0.6'],
  },
  {
    title: '## Transfer leadership',
    lists: [],
    shows: { 'kvctl member move-leader 3': /replica 3 is the leader/ },
  },
  {
    title: "## Change a replica's address",
    before: (machines) => machines.moveDisk('10.0.0.3', '10.0.2.3'),
    lists: [voters(1, 3, 4)],
  },
  {
    title: '## Move the whole cluster to new addresses',
    async before(machines) {
      await machines.moveDisk('10.0.0.1', '10.0.3.1');
      await machines.moveDisk('10.0.2.3', '10.0.3.3');
      await machines.moveDisk('10.0.0.4', '10.0.3.4');
    },
    lists: [voters(1, 3, 4)],
  },
  {
    title: '## Witnesses',
    lists: [/3 .*witness/, /4 .*waiting \(witness\)/],
    shows: { 'kvctl member replace 3 4': /replica 4 is a witness, and replica 3 is no longer a member/ },
    removed: ['10.0.1.3'],
  },
];

function voters(...ids: readonly number[]): RegExp {
  // The last column, the note, is empty.
  return new RegExp(ids.map((id) => `│ ${id} +│ \\S+ +│ (voter|leader) +│ yes +│ \\d+ +│ +│`).join('[^]*'));
}

test('the commands of docs/guide/OPERATIONS.md work as written', async (t) => {
  const machines = await Machines.make(manual);
  t.teardown(() => machines.close());
  for (const page of PAGES) {
    await t.test(page.title.replace(/^#+ /, ''), async (t) => {
      await page.before?.(machines);
      const lists = [...page.lists];
      const shown = new Set<string>();
      for (const { machine, command } of commandsOf(page.title)) {
        const wanted = command === 'kvctl member list' ? lists.shift() : page.shows?.[command];
        shown.add(command);
        await typeAndCheck(t, machines, machine, command, wanted);
      }
      for (const machine of page.removed ?? [])
        t.equal(await machines.ended(machine), 6, `${machine} ended with 6`);
      t.same(lists, [], 'every expected member list is on the page');
      t.same(
        Object.keys(page.shows ?? {}).filter((command) => !shown.has(command)),
        [],
        'every command with an expected output is on the page',
      );
    });
  }
});

async function typeAndCheck(
  t: Test,
  machines: Machines,
  machine: string,
  command: string,
  wanted?: RegExp,
): Promise<void> {
  let typed = await machines.run(machine, command);
  if (command === 'kvctl member list') {
    const endMs = performance.now() + LIST_MS;
    while (!(typed.code === 0 && wanted?.test(typed.output)) && performance.now() < endMs)
      typed = await machines.run(machine, command);
  }
  t.equal(typed.code, 0, typed.code === 0 ? command : `${command}\n${typed.output}`);
  if (wanted !== undefined) t.match(typed.output, wanted, `what ${command} shows`);
}

/** The commands in the `sh` blocks of a section, each with the machine to run it on. */
function commandsOf(title: string): { machine: string; command: string }[] {
  const [, text = ''] = manual.split(`\n${title}\n`);
  const [page = ''] = text.split(/^## /m);
  const blocks = [...page.matchAll(/^```sh\n([^]*?)^```$/gm)].map(([, block]) => block ?? '');
  let machine = ANYWHERE;
  return blocks.flatMap((block) =>
    block
      .trim()
      .split('\n')
      .flatMap((line) => {
        const [, place] = /^# (?:on )?(\S+)$/.exec(line) ?? [];
        if (place === undefined) return [{ machine, command: line }];
        machine = place;
        return [];
      }),
  );
}
