/** Runs the same workflows on kvd, Restate and DBOS, one engine after another (BENCHMARKS.md, "Workflow engines"). */
import { defineBenchmark, integerOption, listOption, numberOption } from '../benchmark.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { Sandbox } from '../harness/sandbox.js';
import { formatNumber, markdownTable } from '../harness/table.js';
import { installThirdParty, WORKFLOW_ENGINES_DIRECTORY } from '../harness/third-party.js';
import type { ApplicationOptions } from './application.js';
import { casesOf, ENGINES } from './cases.js';
import type { Engine } from './engine.js';

export const benchmark = defineBenchmark({
  options: {
    only: listOption('the engines to measure, instead of all', Object.keys(ENGINES)),
    size: integerOption('children of the shorter chain; the other cases have multiples of it', 100),
    seconds: numberOption('the duration of each rate, and of its warm-up', 4, 0.1),
  },
  notes:
    'Restate looks for a newer release of itself when it starts. A network namespace (unshare -n) prevents that.',

  async run({ only, size, seconds }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const columns = new Map<string, readonly number[]>();
    for (const [name, engine] of Object.entries(ENGINES)) {
      if (only.length > 0 && !only.includes(name)) continue;
      const problem = engine.problem();
      if (problem !== undefined) {
        console.log(`${name} is skipped: ${problem}\n`);
        continue;
      }
      if (name !== 'kvd') await installThirdParty(sandbox, WORKFLOW_ENGINES_DIRECTORY);
      console.error(`measuring ${name}`);
      columns.set(name, await measure(engine, { engine: name, size, seconds }));
    }
    const rows = casesOf(size).map(({ name }, index) => [
      name,
      ...[...columns.values()].map((results) => formatNumber(results[index] ?? Number.NaN)),
    ]);
    console.log(markdownTable(['workflow', ...columns.keys()], rows));
  },
});

/** Uses a sandbox of its own, so that the server has stopped before the next one starts. */
async function measure(
  engine: Engine,
  options: Omit<ApplicationOptions, 'ports'>,
): Promise<readonly number[]> {
  const sandbox = new Sandbox();
  try {
    const ports = await engine.startServer(sandbox, sandbox.makeDirectory(options.engine));
    const application = sandbox.fork(new URL('./application.js', import.meta.url), [
      JSON.stringify({ ...options, ports }),
    ]);
    return await new Promise((resolve, reject) => {
      application.once('message', (results) => resolve(results as number[]));
      application.once('close', (code) =>
        reject(new Error(`the application of ${options.engine} exited with ${code}`)),
      );
    });
  } finally {
    await sandbox.close();
  }
}
