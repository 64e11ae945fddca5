// Loaded into a process by `node --import`: resolves names that end in .test to 127.0.0.1, as a slow or
// failing name service would. KVD_TEST_NAMES_MS is the delay of each answer, KVD_TEST_NAMES_AWAY the number
// of lookups that fail first.
import dns from 'node:dns';
import { syncBuiltinESMExports } from 'node:module';

const real = dns.lookup;
const ms = Number(process.env.KVD_TEST_NAMES_MS ?? 0);
let away = Number(process.env.KVD_TEST_NAMES_AWAY ?? 0);

dns.lookup = (name, ...rest) => {
  if (!name?.endsWith('.test')) return real(name, ...rest);
  const callback = rest.at(-1);
  const options = rest.length > 1 ? rest[0] : {};
  if (away-- > 0) {
    const error = Object.assign(new Error(`getaddrinfo EAI_AGAIN ${name}`), { code: 'EAI_AGAIN' });
    return void setImmediate(() => callback(error));
  }
  const one = { address: '127.0.0.1', family: 4 };
  setTimeout(() => (options.all ? callback(null, [one]) : callback(null, one.address, one.family)), ms);
};
dns.promises.lookup = (name, options) =>
  new Promise((resolve, reject) => {
    dns.lookup(name, { ...options, all: true }, (error, addresses) => {
      if (error) reject(error);
      else resolve(options.all ? addresses : addresses[0]);
    });
  });
syncBuiltinESMExports();
