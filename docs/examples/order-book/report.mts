// Feeds the report: node report.mts ENDPOINTS
import { connectLog } from 'kvd';
import type { Exchange } from './server.mts';
import { db, record } from './trades.mts';

const client = await connectLog<Exchange>({ endpoints: process.argv[2] ?? '127.0.0.1:17001' });
const { next } = db.prepare('SELECT next FROM position').get() as { next: number | null };
for await (const item of client.events({ from: next ?? undefined })) record(item);
