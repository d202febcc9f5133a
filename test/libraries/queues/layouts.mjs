/** Runs a library's tests on both clusters: one shard and 16 shards, without `quorate place`. */
import { spawn } from 'node:child_process';
import { afterAll, describe, expect, inject } from 'vitest';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import { Running } from '../../../chaos/processes/process-cluster.js';
import { QUEUE_LIBRARIES } from './libraries.js';

/** `define` gets the addresses of three different nodes. The tests mostly wait, so they run concurrently. */
export function onEachLayout(define) {
  for (const { name, nodes } of inject('layouts')) {
    const [producer, worker, observer] = nodes;
    describe.concurrent(name, () => define({ producer, worker, observer }));
  }
  // If a library got all of database 0 or of `bull:` placed, later tests would no longer need their own placements.
  if (process.env.REDIS_URL === undefined)
    afterAll(async () => expect(await countSlots('bull:a', 'bull:b')).toBe(2));
}

/** The number of different slots that these keys have in the cluster with 16 shards. */
export async function countSlots(...keys) {
  const client = await RespClient.connect(inject('moved'));
  const slots = await Promise.all(keys.map((key) => client.call('CLUSTER', 'KEYSLOT', key)));
  client.close();
  expect(slots).toEqual(keys.map(() => expect.any(Number)));
  return new Set(slots).size;
}

/** Runs a Python or Ruby program, kills the workers that it leaves behind, and returns the features that passed. */
export async function runFeatures(library, file, { producer, worker }, context) {
  const { interpreter, database, whyMissing } = QUEUE_LIBRARIES[library];
  const missing = whyMissing();
  if (missing !== null) context.skip(missing);
  const words = [file, `${producer.url}/${database}`, `${worker.url}/${database}`];
  const options = {
    cwd: import.meta.dirname,
    detached: true,
    env: { ...process.env, PYTHONDONTWRITEBYTECODE: '1' },
  };
  const program = new Running(spawn(interpreter, words, { ...options, timeout: 200_000 }));
  program.process.once('exit', () => {
    try {
      process.kill(-program.pid, 'SIGKILL');
    } catch (error) {
      if (error.code !== 'ESRCH') throw error;
    }
  });
  const { code, out, err } = await program.ended;
  if (code !== 0) throw new Error(`${file} exited with ${code}:\n${out}${err}`);
  return out.split('\n').flatMap((line) => /^passed: (.*)/.exec(line)?.[1] ?? []);
}
