// Increments a thousand counters until it is stopped, and checks every reply. Run it during a split, a move or a failover.
// With --forever, it runs until Ctrl-C or SIGTERM. Otherwise it runs one round.
import { randomUUID } from 'node:crypto';
import { connect } from 'quorate/client';

const endpoints = (process.env.QUORATE_ENDPOINTS ?? '127.0.0.1:7600').split(',');
let isRunning = process.argv.includes('--forever');
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => (isRunning = false));

const cache = await connect({ endpoints, deadline: '30s' });
const prefix = `example-counter:${randomUUID()}:`;
const counters = Array.from({ length: 1000 }, (_, i) => ({ key: prefix + i, expected: 0 }));
let failed = 0;
let wrong = 0;

async function increment(counter) {
  try {
    const value = Number(await cache.call('INCR', counter.key));
    if (value !== ++counter.expected) wrong++;
    counter.expected = value;
  } catch {
    failed++;
  }
}

async function writeRound() {
  for (let i = 0; i < counters.length; i += 10) await Promise.all(counters.slice(i, i + 10).map(increment));
}

while (isRunning) await writeRound();
await writeRound(); // The last round checks that every earlier write is still there.
console.log(`${failed} writes failed, ${wrong} were lost or repeated`); // prints: 0 writes failed, 0 were lost or repeated

await Promise.all(counters.map(({ key }) => cache.delete(key)));
await cache.close();
