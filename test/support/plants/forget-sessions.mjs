// Plants a bug in kvd for the tests of the drills (NODE_OPTIONS --import): results of mutations are not
// remembered, so a request that is sent again is applied again. (S8)
import { fileURLToPath } from 'node:url';

if (process.argv[1]?.endsWith('/bin/kvd')) {
  const store = fileURLToPath(import.meta.resolve('@kvd/state'));
  const { SessionTable } = await import(new URL('session/session-table.js', `file://${store}`).href);
  const { IdempotencyTable } = await import(new URL('session/idempotency-table.js', `file://${store}`).href);
  SessionTable.prototype.store = () => undefined;
  IdempotencyTable.prototype.keep = () => undefined;
}
