/** Runs the commands of docs/guide/SECURITY.md, which start a replica with TLS and then enable authentication. */
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { runPageWithReplica } from '../docs/support/manual-with-replica.js';

test('the commands of the security page work as written', async (t) => {
  const [port = 0] = await freePorts(1);
  const address = `127.0.0.1:${port}`;
  await runPageWithReplica(t, {
    page: 'docs/guide/SECURITY.md',
    replacements: { '127.0.0.1:15000': address },
    isReady: `kvctl -e ${address} --tls-ca tls/ca.pem put ready yes`,
  });
});
