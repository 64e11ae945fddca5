// Is a member of a group until its stdin ends, for tests that kill and pause it: node member.mjs ENDPOINTS GROUP VALUE TTL_MS.
import { once } from 'node:events';
import { connect } from '@kvd/client';

const [endpoints, group, value, ttlMs] = process.argv.slice(2);
const kv = await connect({ endpoints, timeoutMs: 60_000 });
const me = await kv.group(group).join({ value, ttlMs: Number(ttlMs) });
console.log(me.id);
process.stdin.resume();
await once(process.stdin, 'end');
await kv.close();
