/**
 * A preload script that resolves names under `.test` from the JSON file in `TEST_HOSTS_FILE`. The file is read for every
 * lookup, so that a test can add a name or change its address, as a container platform's DNS does.
 */
import dns from 'node:dns';
import { readFileSync } from 'node:fs';

function resolve(host) {
  if (!host.endsWith('.test')) return host;
  const address = JSON.parse(readFileSync(process.env.TEST_HOSTS_FILE, 'utf8'))[host];
  if (address !== undefined) return address;
  throw Object.assign(new Error(`getaddrinfo ENOTFOUND ${host}`), { code: 'ENOTFOUND' });
}

const { lookup } = dns;
const { lookup: lookupPromise } = dns.promises;

dns.lookup = (host, ...rest) => {
  try {
    lookup(resolve(host), ...rest);
  } catch (error) {
    process.nextTick(rest.at(-1), error);
  }
};
dns.promises.lookup = async (host, options) => lookupPromise(resolve(host), options);
