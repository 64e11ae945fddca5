// Feature flags are checked on every request but rarely change, so a check should not need a network round trip. Store
// each flag as a key, and keep a mirror of the prefix in each process.
//
// Operators can change a flag in the web console or with `kvctl put --reason`. The history records who changed it and
// why, and lets you undo the change.
//
//   node feature-flags.mjs
//
// Guaranteed: a mirror always shows the flags exactly as they were at some revision, so flags that you change in one
// transaction change together. While the cluster is unreachable, a running process keeps using the last values that it
// received.
//
// Not guaranteed:
// - Processes do not all switch at the same instant, and a process that is disconnected can lag indefinitely. For a
//   decision that must never use an old value, read the flag with `kv.get`, or make it a condition of your transaction.
// - A process cannot create the mirror while the cluster is unavailable. Decide whether it should then wait, or start
//   with default values.
// - kvd does not validate values. If someone stores a flag that is not valid JSON, `isEnabled` throws in every process,
//   so catch that error and fall back to a default.
// - A mirror can stop, as when its token loses read permission, and `flags.get` then throws.
import { createHash } from 'node:crypto';
import { connect } from 'kvd';

const kv = await connect({ endpoints: '127.0.0.1:15000' });

const flags = await kv.mirror({ prefix: 'flags/' });

function isEnabled(name, userId) {
  const percent = flags.get(`flags/${name}`)?.json().percent ?? 0;
  // Hashing puts each user into the same bucket in every process, so raising the percentage only adds users.
  const bucket = createHash('sha256').update(`${name}/${userId}`).digest().readUInt32BE(0) % 100;
  return bucket < percent;
}

console.log('before:', isEnabled('new-checkout', 'ann')); // prints: before: false

await kv.put('flags/new-checkout', JSON.stringify({ percent: 100 }), { reason: 'launch' });
await flags.sync(); // Needed only to see a change immediately.
console.log('after:', isEnabled('new-checkout', 'ann')); // prints: after: true
await kv.close();
