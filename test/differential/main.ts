/**
 * `npm run fuzz -- differential`: sends random commands to Redis and Quorate until the time limit, and prints each kind of
 * difference once.
 */
import { parseArgs } from 'node:util';
import * as fc from 'fast-check';

import { Sandbox } from '../../chaos/processes/process-cluster.js';
import { runConcurrentScripts } from './concurrent-runs.js';
import { runDrains, startTinyNode } from './drain-runs.js';
import { hasRedis, NO_REDIS, startServers } from './servers.js';
import type { Stream } from './streams.js';

const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '1' },
    seed: { type: 'string', default: String(Date.now() % 1_000_000) },
    shards: { type: 'string', default: '1' },
    'auto-place': { type: 'boolean', default: false },
    'compress-all': { type: 'boolean', default: false },
    only: { type: 'string', default: '' },
    without: { type: 'string', default: '' },
  },
});
if (!hasRedis()) throw new Error(NO_REDIS);
const endMs = performance.now() + Number(values.minutes) * 60_000;
const sandbox = new Sandbox();
/** A sandbox holds one cluster. */
const tinySandbox = new Sandbox();
/** Commands that showed a difference and are no longer sent. */
const left = new Set(values.without.split(','));
let differences = 0;
let streams = 0;
try {
  const { comparison, ports, streamsWithout } = await startServers(sandbox, Number(values.shards), {
    only: values.only,
    autoPlace: values['auto-place'],
    compressesAll: values['compress-all'],
  });
  const tinyPort = await startTinyNode(tinySandbox, Number(values.shards));
  for (let seed = Number(values.seed); performance.now() < endMs; seed++) {
    for (const [server, port] of Object.entries({ redis: ports.redis, quorate: tinyPort })) {
      if (values.only !== '' || left.has('drains')) break;
      await runDrains(port, seed, port === tinyPort && seed === Number(values.seed)).catch(
        (error: unknown) => {
          console.log(`seed ${seed}, drains on ${server}: ${String(error)}`);
          differences++;
          left.add('drains');
        },
      );
    }
    if (values.only === '' && !left.has('concurrent-scripts')) {
      for (const violation of await runConcurrentScripts(ports, seed)) {
        console.log(violation);
        differences++;
        left.add('concurrent-scripts');
      }
    }
    let playing: Promise<unknown> = Promise.resolve();
    const property = fc.property(streamsWithout(left), async (stream) => {
      streams++;
      const difference = await (playing = comparison.play(stream));
      if (difference !== null) throw new Error(JSON.stringify(difference));
    });
    // `assert` also rejects after a difference, or if the time ends before the first stream. By then there is a result.
    const result = await new Promise<fc.RunDetails<[Stream]>>((resolve, reject) => {
      const plugins = [
        fc.interruptAfterTimeLimit(endMs - performance.now()),
        () => ({ onAllRunsComplete: resolve }),
      ];
      fc.assert(property, { seed, numRuns: 200, plugins }).catch(reject);
    });
    // At the time limit a stream may still be running, and would disturb the next one.
    await playing;
    if (!result.failed || result.counterexample === null) continue;
    const [stream] = result.counterexample;
    const difference = await comparison.play(stream);
    const show = (text: string, length = 300): string =>
      JSON.stringify(text.slice(0, length)) + (text.length > length ? `…(${text.length})` : '');
    console.log(`seed ${seed}, RESP${stream.version}`);
    for (const { commands, ending } of stream.batches) {
      for (const command of commands)
        console.log(
          `  ${command
            .map((word) => show(word, 40))
            .join(' ')
            .slice(0, 300)}`,
        );
      if (ending.length > 0) console.log(`  (expiring: ${ending.join(' ')})`);
    }
    differences++;
    if (difference === null) {
      console.log(`  not reproducible in every run: ${String(result.errorInstance)}`);
      continue;
    }
    const { command, redis, quorate } = difference;
    // Long replies are shown from just before their first difference.
    const from = Math.max(0, [...redis].findIndex((byte, i) => byte !== quorate[i]) - 100);
    console.log(`  at ${show(command.join(' '))}`);
    console.log(`  redis:   ${show(redis.slice(from))}\n  quorate: ${show(quorate.slice(from))}`);
    left.add((difference.command[0] ?? '').toLowerCase());
  }
} finally {
  await sandbox.close();
  await tinySandbox.close();
}
console.log(`${streams} streams, ${differences} commands with differences`);
process.exitCode = differences > 0 ? 1 : 0;
