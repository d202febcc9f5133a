/** Runs the drain workload on a Redis server, and on a Quorate node with tiny limits. Both must lose nothing. */
import { createNodes, untilReady, type Sandbox } from '../../chaos/processes/process-cluster.js';
import { Prng } from '../../src/foundation/base/index.js';
import { RESULT_BYTES_MAX } from '../../src/shard/protocol/index.js';
import { DrainWorkload, OUTPUT_BYTES_MAX } from '../support/drain-workload.js';
import { RawClient, type Command } from './raw-client.js';
import { holdFault } from '../support/real-time.mjs';

const CLIENTS = 4;
const TAKES_PER_CLIENT = 40;
/** How long a slow client waits before it starts reading. */
const READ_DELAY_MS = 200;

/** Starts a node whose output limits are reached by almost every pipeline, and returns its RESP port. */
export async function startTinyNode(sandbox: Sandbox, shards: number): Promise<number> {
  const limits = ['--limits-output-bytes-max', `${OUTPUT_BYTES_MAX}`];
  const [node] = await createNodes(sandbox, 1, [
    '--single',
    '--shards',
    `${shards}`,
    '--log-sync',
    'false',
    ...limits,
  ]);
  if (node === undefined) throw new Error('no node was created');
  node.start();
  await untilReady(node, 'the node serves');
  return node.ports.resp;
}

/**
 * Throws an `AssertionError` if the server at `port` loses or duplicates an element. With `isOversized`, one
 * transaction also exceeds the size limit of a shard's result.
 */
export async function runDrains(port: number, seed: number, isOversized: boolean): Promise<void> {
  const prng = new Prng(seed);
  const workload = new DrainWorkload(prng, `drain${seed}:`);
  const pipelines = Array.from({ length: CLIENTS }, () =>
    Array.from({ length: TAKES_PER_CLIENT }, () => workload.take()).flat(),
  );
  if (isOversized) pipelines.push(workload.oversizedTake(RESULT_BYTES_MAX));
  const send = async (commands: readonly Command[], delayMs = 0): Promise<string[]> => {
    const client = await RawClient.connect(port);
    try {
      return await client.ask(commands, holdFault(delayMs));
    } finally {
      client.close();
    }
  };
  await send(workload.setUp);
  const replies = await Promise.all(pipelines.map((commands, i) => send(commands, (i % 2) * READ_DELAY_MS)));
  // One at a time, because a read that is followed by a pop can't be repeated if its reply doesn't fit.
  const client = await RawClient.connect(port);
  for (const command of workload.leftovers) replies.push(await client.ask([command]));
  await client.ask([['FLUSHALL']]);
  client.close();
  for (const reply of replies.flat()) workload.onReply(reply);
  workload.check();
}
