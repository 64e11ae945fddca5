// A configuration that changes while the program runs. It is in memory, so reading it costs nothing.
//     node packages/sdk/client/examples/live-config.mjs [HOST:PORT,…]
import { connect } from '@kvd/client';

const kv = await connect({ endpoints: process.argv[2] ?? '127.0.0.1:15000' });
const PREFIX = 'example/live/';
await kv.delete({ prefix: PREFIX });
await kv.put(`${PREFIX}colour`, 'red');

const config = await kv.mirror({ prefix: PREFIX });
const changes = config.changes();
const setting = (name) => config.get(PREFIX + name)?.text() ?? 'not set';
console.log(`colour: ${setting('colour')}`);

// Another client changes it.
const admin = await connect({ endpoints: process.argv[2] ?? '127.0.0.1:15000', principal: 'admin' });
await admin.put(`${PREFIX}colour`, 'blue');
await admin.close();

for await (const { key, entry } of changes) {
  console.log(`${key.slice(PREFIX.length)} is now ${entry?.text() ?? 'not set'}`);
  break;
}
await kv.delete(`${PREFIX}colour`);
// A mirror lags by the delivery time of a change. sync() waits until it has caught up.
await config.sync();
console.log(`colour: ${setting('colour')}`);
await kv.close();
