/** Measures the cost of a SET and a GET as one parameter grows: the key count, the shard count, or the value size. */
import { inDirectory, loopbackAddresses, print, type BenchContext } from '../bench-context.js';
import { openSocket } from '../load/open-socket.js';
import { keyName } from '../load/random.js';
import { ReplyScanner } from '../load/reply-scanner.js';
import { driveResp } from '../processes/drivers.js';
import { perOperationUs, whole } from '../results/report.js';
import type { Row } from '../results/rows.js';
import type { Sample } from '../results/samples.js';
import { spreadTarget, startCluster, startSingle, type RunningQuorate } from '../systems/quorate.js';
import { costText, sizeText, type Axis, type Point } from './plot.js';

const KIB = 1024;
export const SIZES: Readonly<Record<Axis, readonly number[]>> = {
  keys: [1e4, 1e5, 1e6, 1e7],
  shards: [1, 16, 128, 1024],
  values: [16, 256, 4 * KIB, 64 * KIB, 1024 * KIB],
};

const USUAL = { keys: 20_000, valueBytes: 32, clients: 24, pipeline: 32 };
type Work = typeof USUAL;
/** These limits reduce the number of keys and of commands in flight when values are large. */
const DATA_BYTES_MAX = 64 * KIB * KIB;
const IN_FLIGHT_BYTES_MAX = 6 * KIB * KIB;
/**
 * A new node compiles its code during its first commands. The warm-up repeats runs of `seconds` until it has sent
 * `commands` commands. On a quiet machine, one run is enough.
 */
const WARM_UP = { commands: 150_000, seconds: 2.5, runsMax: 3 };
const FILL_BYTES = 64 * KIB;
const FILL_CONNECTIONS = 4;

export function measureCurve(context: BenchContext, axis: Axis, sizes: readonly number[]): Promise<Point[]> {
  return { keys: measureKeys, shards: measureShards, values: measureValues }[axis](context, sizes);
}

/**
 * Uses a single node, because three on one machine would take too long for ten million keys. Each point adds to the
 * previous point's keys.
 */
function measureKeys(context: BenchContext, sizes: readonly number[]): Promise<Point[]> {
  return withNodes(
    context,
    (directory) => startSingle(context, directory, 16),
    async (node) => {
      const points: Point[] = [];
      for (const keys of sizes) {
        await fill(node, points.at(-1)?.size ?? 0, keys, USUAL.valueBytes);
        points.push(await measurePoint(context, node, 'keys', keys, { ...USUAL, keys }));
      }
      return points;
    },
  );
}

async function measureShards(context: BenchContext, sizes: readonly number[]): Promise<Point[]> {
  const points: Point[] = [];
  for (const shards of sizes) {
    await withNodes(
      context,
      (directory) => startCluster(context, directory, shards),
      async (cluster) => {
        await fill(cluster, 0, USUAL.keys, USUAL.valueBytes);
        points.push(await measurePoint(context, cluster, 'shards', shards, USUAL));
      },
    );
  }
  return points;
}

function measureValues(context: BenchContext, sizes: readonly number[]): Promise<Point[]> {
  return withNodes(
    context,
    (directory) => startCluster(context, directory),
    async (cluster) => {
      const points: Point[] = [];
      for (const valueBytes of sizes) {
        const keys = Math.min(USUAL.keys, DATA_BYTES_MAX / valueBytes);
        const clients = Math.min(USUAL.clients, IN_FLIGHT_BYTES_MAX / valueBytes);
        const pipeline = Math.min(USUAL.pipeline, IN_FLIGHT_BYTES_MAX / valueBytes / clients);
        await fill(cluster, 0, keys, valueBytes);
        points.push(
          await measurePoint(context, cluster, 'values', valueBytes, { keys, valueBytes, clients, pipeline }),
        );
      }
      return points;
    },
  );
}

/** Starts the nodes, warms them up, and stops them after `use`. */
function withNodes<T>(
  context: BenchContext,
  start: (directory: string) => Promise<RunningQuorate>,
  use: (nodes: RunningQuorate) => Promise<T>,
): Promise<T> {
  return inDirectory(context, async (directory) => {
    const nodes = await start(directory);
    try {
      await warmUp(context, nodes);
      return await use(nodes);
    } finally {
      await nodes.stop();
    }
  });
}

/** Warms up the nodes. It uses the smallest key count of any measurement, so that it adds no extra keys. */
async function warmUp(context: BenchContext, nodes: RunningQuorate): Promise<void> {
  const work = { ...USUAL, keys: Math.min(...SIZES.keys) };
  let commands = 0;
  for (let run = 0; run < WARM_UP.runsMax && commands < WARM_UP.commands; run++)
    commands += (await drive(context, nodes, 'writes', work, WARM_UP.seconds)).operations;
  await drive(context, nodes, 'reads', work, WARM_UP.seconds / 2);
}

async function measurePoint(
  context: BenchContext,
  nodes: RunningQuorate,
  axis: Axis,
  size: number,
  work: Work,
): Promise<Point> {
  const sets = await drive(context, nodes, 'writes', work);
  const gets = await drive(context, nodes, 'reads', work);
  const costOf = (sample: Sample): number =>
    Number(perOperationUs(sample.serverCpuSeconds, sample).toFixed(2));
  const describe = (sample: Sample): string => `${costText(costOf(sample))} us, ${whole(sample.perSecond)}/s`;
  print(`${axis} ${sizeText(axis, size)}: SET ${describe(sets)}; GET ${describe(gets)}`);
  return {
    size,
    setUs: costOf(sets),
    getUs: costOf(gets),
    setsPerSecond: Math.round(sets.perSecond),
    getsPerSecond: Math.round(gets.perSecond),
  };
}

async function drive(
  context: BenchContext,
  cluster: RunningQuorate,
  load: 'writes' | 'reads',
  { keys, valueBytes, clients, pipeline }: Work,
  seconds = context.options.seconds,
): Promise<Sample> {
  const options = { ...context.options, keys, valueBytes, seconds };
  const row: Row = {
    id: load,
    system: 'spread',
    turn: 'cluster',
    load,
    clients,
    pipeline,
    perSecond: 0,
    quick: false,
    once: false,
  };
  const { forwardPorts, pids } = cluster;
  const target =
    pids.length > 1
      ? spreadTarget(cluster)
      : { addresses: loopbackAddresses(forwardPorts), slotMap: false, pids };
  return (await driveResp({ ...context, options }, row, target)).sample;
}

/** Writes keys `from` to `to` - 1 with pipelined SETs. An MSET would be a transaction across all shards. */
async function fill(
  { forwardPorts }: RunningQuorate,
  from: number,
  to: number,
  valueBytes: number,
): Promise<void> {
  const [address = ''] = loopbackAddresses(forwardPorts);
  const bulk = (text: string): string => `$${text.length}\r\n${text}\r\n`;
  const value = bulk('x'.repeat(valueBytes));
  const keysPerBatch = Math.ceil(FILL_BYTES / value.length);
  let next = from;
  const runConnection = (): Promise<void> =>
    new Promise((resolve, reject) => {
      const socket = openSocket(address, '');
      let pending = 0;
      const send = (): void => {
        pending = Math.min(keysPerBatch, to - next);
        if (pending === 0) return void socket.end(resolve);
        let batch = '';
        for (let i = 0; i < pending; i++) batch += `*3\r\n${bulk('SET')}${bulk(keyName(next++))}${value}`;
        socket.write(batch, 'latin1');
      };
      const scanner = new ReplyScanner((error) => {
        if (error !== null) socket.destroy(new Error(`SET: ${error}`));
        else if (--pending === 0) send();
      });
      socket.on('data', (bytes: Buffer) => scanner.feed(bytes));
      socket.on('error', reject);
      socket.on('close', () => reject(new Error(`${address} closed the connection`)));
      send();
    });
  if (to - from > 1e6) print(`writing ${whole(to - from)} keys`);
  await Promise.all(Array.from({ length: FILL_CONNECTIONS }, runConnection));
}
