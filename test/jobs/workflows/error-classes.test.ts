/** The option `errorClasses` in minified code, where each build gives the classes other names. */
import type { Job } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import { newQueue, QUIET, raise, reaches, warnings } from './support/workflow-cluster.js';

const classNamed = (value: string): (new () => Error) =>
  Object.defineProperty(class extends Error {}, 'name', { value });

for (const [first, second] of [
  ['a', 'b'],
  ['', ''],
] as const)
  t.test(
    `an error keeps its class when the next build swaps the names '${first}' and '${second}'`,
    async (t) => {
      const queue = newQueue();
      const deploy = (
        Declined: new () => Error,
        SoldOut: new () => Error,
      ): ReturnType<typeof queue.workflow> => {
        const handler = async (job: Job): Promise<unknown> => {
          const error = await job
            .step('charge', () => raise(new Declined()), { attempts: 1 })
            .catch((thrown) => thrown);
          await job.waitFor('deployed');
          return [error instanceof Declined, error instanceof SoldOut];
        };
        const worker = queue.workflow(handler, { ...QUIET, errorClasses: { Declined, SoldOut } });
        t.teardown(() => worker.close());
        return worker;
      };
      const old = deploy(classNamed(first), classNamed(second));
      await queue.add(null, { id: 'a' });
      await reaches(queue, 'suspended');
      await old.close();
      deploy(classNamed(second), classNamed(first));
      await queue.signal('a', 'deployed');
      t.strictSame(await queue.result('a'), [true, false]);
    },
  );

t.test('names that cannot identify a class are refused or reported', async (t) => {
  const startWith = async (errorClasses: unknown): Promise<void> =>
    newQueue()
      .workflow(() => undefined, { errorClasses: errorClasses as never })
      .close();
  for (const invalid of [null, 'Declined', Error, new Set([Error]), [() => undefined], { Declined: 7 }])
    await t.rejects(startWith(invalid), { code: 'KVD_BAD_REQUEST', message: /errorClasses.*expected/ });
  for (const names of [[''], ['Same', 'Same']])
    await t.rejects(startWith(names.map(classNamed)), { message: /pass an object/ });
  const Declined = classNamed('z');
  await t.rejects(startWith({ Old: Declined, Declined }), { message: /already listed under the name Old/ });
  await startWith([Declined]);
  await until(async () => warnings.some((message) => message.includes('z looks minified')), 'the warning');
  await t.rejects(startWith({ Declined }), { message: /already listed under the name z/ });
});
