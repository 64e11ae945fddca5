/** The names by which `worker.close()` recognizes the handler that awaits it. */
import t from 'tap';
import { awaitingTaskName, TaskRunner } from '../src/awaiters.js';

t.test('a name is used again only if nothing still runs under it', async (t) => {
  const first = TaskRunner.acquire();
  t.equal(await first.run(awaitingTaskName), first.name);
  first.release();
  const second = TaskRunner.acquire();
  t.equal(second.name, first.name);
  // A handler that outlives its task, as after its timeout.
  void second.run(() => new Promise(() => undefined));
  second.release();
  t.not(TaskRunner.acquire().name, second.name);
});
