/** A socket's certificate is read once, because some releases of Node.js give it only once. */
import type { TLSSocket } from 'node:tls';
import { test } from 'tap';
import { peerCertificateOf } from '../src/peer-certificate.js';

test('the certificate stays the same although the socket forgets it', async (t) => {
  const chain = [{ subject: 'CN=replica' }, { subject: 'CN=issuer' }];
  const socket = { getPeerX509Certificate: () => chain.shift() } as unknown as TLSSocket;
  for (let call = 0; call < 3; call++) t.equal(peerCertificateOf(socket)?.subject, 'CN=replica');
});
