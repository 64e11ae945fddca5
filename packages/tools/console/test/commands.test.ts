/** Tests that the commands shown in the console target the console's own cluster. */
import { test } from 'tap';
import { withClusterFlags, type ClusterTarget } from '../src/ui/command-text.js';

const HERE: ClusterTarget = {
  endpoints: ['10.0.0.1:15000', '10.0.0.2:15000'],
  hasTls: false,
  needsToken: false,
  directory: '',
};

function typed(command: string, place: Partial<ClusterTarget> = {}): string {
  const { start, clusterFlags, rest } = withClusterFlags(command, { ...HERE, ...place });
  return `${start}${clusterFlags}${rest}`;
}

test('a command includes the flags that select its cluster', async (t) => {
  const at = '-e 10.0.0.1:15000,10.0.0.2:15000';
  t.equal(typed('kvctl get a'), `kvctl ${at} get a`);
  t.equal(
    typed('kvctl lock NAME -- PROGRAM', { hasTls: true, needsToken: true }),
    `kvctl ${at} --tls-ca CA-FILE --token-file FILE lock NAME -- PROGRAM`,
  );
  t.equal(typed('kvctl cluster restart 3', { directory: '/tmp/a' }), 'kvctl cluster --dir /tmp/a restart 3');
  t.equal(typed('kvctl cluster restart 3'), 'kvctl cluster --dir DIRECTORY restart 3', 'no other cluster');
  t.equal(
    typed('kvctl cluster up', { directory: "/tmp/ann's data" }),
    "kvctl cluster --dir '/tmp/ann'\\''s data' up",
  );
  t.equal(typed('kvctl cert renew --dir tls'), 'kvctl cert renew --dir tls', 'it works on files');
});
