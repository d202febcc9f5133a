/**
 * An application that runs in a simulated pod. It increments counters in every shard and checks each reply, so a lost or
 * repeated write shows up in the next round. It prints a line after each round, and exits at the first wrong reply or
 * failed write. Its arguments are the number of counters, and the options for `connect` as JSON.
 */
import { connect } from 'quorate/client';

import { pace } from '../real-time.mjs';

const COUNTERS = Number(process.argv[2]);
const CONCURRENCY = 10;
/** Leaves most of the machine to the cluster. */
const PAUSE_MS = 25;

const cache = await connect({ ...JSON.parse(process.argv[3]), deadline: '80s' });

async function increment(key, expected) {
  const value = await cache.increment(key);
  if (value !== expected)
    throw new Error(`a write was lost or repeated: ${key} is ${value}, not ${expected}`);
}

for (let round = 1; ; round++) {
  for (let first = 0; first < COUNTERS; first += CONCURRENCY) {
    await Promise.all(
      Array.from({ length: CONCURRENCY }, (_, i) => increment(`counter:${first + i}`, round)),
    );
    await pace(PAUSE_MS);
  }
  console.log(`${round * COUNTERS} writes checked`);
}
