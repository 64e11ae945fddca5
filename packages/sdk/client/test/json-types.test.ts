/**
 * Tests that the types of job data and step results match their values after a JSON round trip. The compiler checks
 * most of this file.
 */
import { JsonText, writeJson } from '@kvd/store-protocol';
import t from 'tap';
import type { FailedJob, Job, JobView, Jsonified, Queue, Schedule, StepResult, Worker } from '@kvd/client';

type Same<A, B> = (<X>() => X extends A ? 1 : 2) extends <X>() => X extends B ? 1 : 2 ? true : false;
type Holds<Checks extends readonly true[]> = Checks;

interface Mail {
  readonly to: string & { readonly brand: 'address' };
  readonly replies?: Mail[];
}
type Json = string | number | null | Json[] | { [key: string]: Json };
interface Order {
  readonly at: Date;
  readonly shipped?: Date | null;
  readonly link: URL;
  readonly lines: readonly { readonly due: [Date, number] }[];
  readonly parent?: Order;
}

export type Checks = Holds<
  [
    Same<Jsonified<Mail>, Mail>,
    Same<Jsonified<Json>, Json>,
    Same<Jsonified<unknown>, unknown>,
    Same<Jsonified<ReturnType<typeof JSON.parse>>, ReturnType<typeof JSON.parse>>,
    Same<Jsonified<Date | number>, string | number>,
    Same<Jsonified<Record<string, Date[]>>[string], string[]>,
    Same<Job<Order>['data']['shipped'], string | null | undefined>,
    Same<JobView<Order>['data']['lines'][number]['due'], [string, number]>,
    Same<FailedJob<Order>['data']['link'], string>,
    Same<NonNullable<Schedule<Order>['data']['parent']>['at'], string>,
    Same<StepResult<Mail | undefined>, Mail | null>,
    Same<StepResult<void>, void>,
    Same<StepResult<boolean>, boolean>,
  ]
>;

/** Generic code, and code that erases the data type, must compile without casts. */
export function wrap<Data, Result>(
  queue: Queue<Data>,
  handle: (data: Data) => Promise<Result>,
): Worker<Data> {
  return queue.work((job): Promise<Result> => job.step('handle', () => handle(job.data)));
}
export const widen = (queue: Queue<Mail>, job: Job<Order>, view: JobView<Order>): [Queue, Job, JobView] => [
  queue,
  job,
  view,
];

t.test('a value has the type given by Jsonified after a JSON round trip', async (t) => {
  const sent = { at: new Date(0), link: new URL('http://localhost/'), raw: new JsonText('[1]') };
  const expected: Jsonified<typeof sent> = {
    at: '1970-01-01T00:00:00.000Z',
    link: 'http://localhost/',
    raw: [1],
  };
  t.strictSame(JSON.parse(writeJson(sent, 'data')), expected);
});
