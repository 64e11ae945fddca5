// A job every minute, on one of three machines. Start this on each of them, and kill any:
// node every-minute.mjs ENDPOINTS [CRON]
import { hostname } from 'node:os';
import { connect } from '@kvd/client';

const [endpoints = '127.0.0.1:15000', cron = '* * * * *'] = process.argv.slice(2);
const kv = await connect({ endpoints });
const chores = kv.queue('chores');
// Every machine declares the same schedule. The cluster adds one job per scheduled time.
await chores.schedule('tidy-up', { cron }, { folder: 'uploads' });
chores.work((job) => console.log(`${job.id}: ${hostname()} tidies up ${job.data.folder}`));
