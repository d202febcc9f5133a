/**
 * The application that the smoke test (main.ts) runs on Node.js, Bun or Deno. It uses `@quorate/client` against a real
 * cluster, prints one line for each check, and must exit on its own.
 */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { createRequire } from 'node:module';
import process from 'node:process';
import { connect } from '@quorate/client';

const [prefix, endpoint, password] = process.argv.slice(2);
const login = { endpoints: [endpoint], user: 'admin', password, deadline: '60s' };
const ca = 'certs/ca.crt';

async function check(name, run) {
  try {
    await run();
    console.log(`ok ${name}`);
  } catch (error) {
    console.log(`FAILED ${name}: ${error.stack}`);
    process.exitCode = 1;
  }
}

/** Writes and reads a value on a new connection. */
async function roundTrip(options, connectWith = connect) {
  const client = await connectWith(options);
  try {
    const value = randomBytes(8).toString('base64');
    await client.set(`${prefix}:round-trip`, value);
    assert.equal(await client.get(`${prefix}:round-trip`), value);
  } finally {
    await client.close();
  }
}

/** `connect` keeps trying until its deadline, so the deadline is raised until a handshake has had time to fail. */
async function rejectsCertificate(options, deadline = 250) {
  const error = await roundTrip({ ...login, ...options, deadline }).catch((error) => error);
  assert.ok(error !== undefined, 'the certificate was accepted');
  if (/certificate/i.test(error.message)) return;
  if (deadline > 10_000) throw error;
  await rejectsCertificate(options, deadline * 4);
}

await check('import', () => roundTrip(login));
await check('require', () => roundTrip(login, createRequire(import.meta.url)('@quorate/client').connect));
await check('wrong password', () =>
  assert.rejects(roundTrip({ ...login, password: 'wrong' }), { code: 'UNAUTHENTICATED' }),
);
await check('TLS', () => roundTrip({ ...login, tls: { ca } }));
await check('client certificate', () =>
  roundTrip({
    endpoints: [endpoint],
    deadline: '60s',
    tls: { ca, cert: 'certs/client.app.crt', key: 'certs/client.app.key' },
  }),
);
await check('untrusted certificate', () => rejectsCertificate({ tls: { ca: 'other/ca.crt' } }));
// On Linux, this address reaches the node, but it isn't in the node's certificate.
if (process.platform === 'linux') {
  await check('wrong host name', () =>
    rejectsCertificate({ endpoints: [endpoint.replace('127.0.0.1', '0.0.0.0')], tls: { ca } }),
  );
}

for (const [name, tls] of [
  ['plaintext', undefined],
  ['TLS', { ca }],
]) {
  const cache = await connect({ ...login, tls });
  const key = (suffix) => `${prefix}:${name}:${suffix}`;
  await check(`values and batches (${name})`, async () => {
    const value = { at: new Date(0), big: 1n, set: new Set(['é']) };
    await cache.set(key('object'), value, { ttl: '1h' });
    assert.deepEqual(await cache.get(key('object')), value);
    // This is larger than an HTTP/2 flow control window.
    const large = randomBytes(3_000_000);
    await cache.set(key('large'), large);
    assert.ok(large.equals(await cache.get(key('large'))));
    const numbers = Array.from({ length: 1000 }, (_, i) => i);
    await cache.setMany(numbers.map((i) => [key(i), i]));
    assert.deepEqual(await cache.getMany(numbers.map(key)), numbers);
  });
  await check(`codecs, compression and near cache (${name})`, async () => {
    const value = { text: 'a'.repeat(10_000) };
    for (const codec of ['structured', 'json', 'msgpack']) {
      const namespace = cache.namespace(`${prefix}-${name}-${codec}`, {
        codec,
        compressOver: '1kb',
        near: true,
      });
      assert.deepEqual(await namespace.getOrLoad(1, () => value), value);
      assert.deepEqual(await namespace.get(1), value);
    }
  });
  await check(`locks and transactions (${name})`, () =>
    cache.withLock(key('lock'), async () => {
      assert.equal(await cache.tryLock(key('lock')), undefined);
      await cache.update(key('updated'), (count = 0) => count + 1);
      assert.equal(await cache.get(key('updated')), 1);
    }),
  );
  if (tls !== undefined) {
    await check('watch and failover', async () => {
      const changes = cache.watch({ key: `${prefix}:killed` });
      await changes.ready();
      console.log('waiting for a node to be killed');
      for await (const event of changes) if (event.type === 'set' || event.type === 'resync') break;
      const counts = await Promise.all(Array.from({ length: 50 }, (_, i) => cache.increment(key(i))));
      assert.deepEqual(
        counts,
        counts.map((_, i) => i + 1),
      );
    });
  }
  await cache.close();
}
