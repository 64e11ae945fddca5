/** A typed, traced workflow with a child, as files to add to the Next.js recipe of docs/examples/FRAMEWORKS.md. */

/** What the files import, and what `next build` needs to check their types. */
export const WORKFLOW_PACKAGES = [
  '@opentelemetry/api@1',
  '@opentelemetry/sdk-trace-node@2',
  'zod@4',
  'typescript@6',
  '@types/node@20',
  '@types/react',
];

/** One line of the file that the server's variable `SPANS_FILE` names. */
export interface ExportedSpan {
  readonly name: string;
  readonly traceId: string;
}

/** Importing `lib/order-workers.ts` turns tracing on and starts the workers. `POST /orders` returns an order's result. */
export const WORKFLOW_FILES = {
  'lib/tracing.ts': `import { appendFileSync } from 'node:fs';
import { NodeTracerProvider, SimpleSpanProcessor, type SpanExporter } from '@opentelemetry/sdk-trace-node';
import { instrument } from 'kvd/otel';

const exporter: SpanExporter = {
  export(spans, done) {
    for (const span of spans)
      appendFileSync(process.env.SPANS_FILE!, JSON.stringify({ name: span.name, traceId: span.spanContext().traceId }) + '\\n');
    done({ code: 0 });
  },
  async shutdown() {},
};
new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
instrument();`,

  'lib/queues.ts': `import type { KvdClient } from 'kvd';
import { z } from 'zod';
import { getKv } from './kv.js';

const Order = z.object({ cents: z.number(), currency: z.string().default('EUR') });
type Receipt = { paid: string; invoice: string };

export async function getQueues() {
  const kv: KvdClient = await getKv();
  return {
    orders: kv.queue<z.input<typeof Order>, Receipt, z.output<typeof Order>>('orders', { schema: Order }),
    invoices: kv.queue<{ cents: number }, { number: string }>('invoices'),
  };
}`,

  'lib/order-workers.ts': `import './tracing';
import { getQueues } from './queues';

const { orders, invoices } = await getQueues();
invoices.workflow((job) => job.step('number', () => ({ number: 'R-' + job.data.cents })));
orders.workflow(async (job) => {
  const paid = await job.step('charge', () => job.data.cents + ' ' + job.data.currency);
  const invoice = await job.call('invoice', invoices, { cents: job.data.cents });
  return job.step('confirm', () => ({ paid, invoice: invoice.number }));
});`,

  'app/orders/route.ts': `import { getQueues } from '../../lib/queues';

export async function POST(request: Request) {
  const { orders } = await getQueues();
  const { id } = await orders.add(await request.json());
  return Response.json(await orders.result(id));
}`,

  // Nothing runs this file. The build fails if the compiler accepts one of its mistakes, as it would for a type `any`.
  'lib/type-errors.ts': `import { getQueues } from './queues';

const { orders, invoices } = await getQueues();
// @ts-expect-error The data does not match the schema.
await orders.add({ cents: '500' });
// @ts-expect-error The handler's result is not a receipt.
orders.workflow(async () => ({ paid: 500 }));
// @ts-expect-error A receipt has no such field.
(await orders.result('a')).total;
orders.workflow(async (job) => {
  const paid = await job.step('charge', () => 'paid');
  // @ts-expect-error The step's result is a string.
  paid.toFixed();
  const invoice = await job.call('invoice', invoices, { cents: 500 });
  // @ts-expect-error The child's result has no such field.
  invoice.total;
  return { paid, invoice: invoice.number };
});`,
};
