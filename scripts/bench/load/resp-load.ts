/**
 * A RESP load generator that runs in its own process. Each client is one connection to one node. With the slot map, a
 * client uses only keys that its node serves, as a cluster client's connection does. There are three modes:
 *
 * - Closed loop (`perSecond` is 0): a client sends `pipeline` commands, waits for all replies, and repeats.
 * - Paced: `perSecond` commands per second are scheduled at even intervals, regardless of replies. Latency is measured
 *   from the scheduled time, so a stall counts against every command that it delays. Commands are sent once per
 *   millisecond, which adds up to about 1 ms.
 * - `fill`: every key is written once, and the process exits.
 */
import { slotOfKey } from '../../../src/foundation/base/index.js';
import { Meter, readConfig, untilNoneInFlight } from './meter.js';
import type { Timing } from './meter.js';
import { keyName, zipfPicker } from './random.js';
import { loadLimiter, RespConnection } from './resp-connection.js';
import { fetchSlotMap, type Detours } from './slot-map.js';

export interface RespLoadConfig extends Timing {
  /** With `slotMap`, the map is fetched from the first address. Otherwise clients are spread over all addresses. */
  readonly addresses: readonly string[];
  readonly slotMap: boolean;
  readonly detours?: Detours;
  /** The CA file for the servers' certificates. Omit it to connect without TLS. */
  readonly ca?: string;
  readonly mode: 'writes' | 'reads' | 'limits' | 'mix' | 'fill';
  readonly clients: number;
  readonly pipeline: number;
  /** The fixed rate, or 0 for a closed loop. */
  readonly perSecond: number;
  readonly keys: number;
  readonly valueBytes: number;
  /** The exponent of a Zipf distribution over the keys. By default, all keys are equally likely. */
  readonly zipf?: number;
  /** Runs with the same seed, 0 by default, use the same keys in the same order. */
  readonly seed?: number;
}

const TICK_MS = 1;
/** More than the number of connections in any row. */
const SEEDS_PER_RUN = 65_536;
/** A paced run stops sending when this many commands are in flight, to bound memory when the server falls behind. */
const IN_FLIGHT_MAX = 100_000;

interface Target {
  readonly address: string;
  readonly keys: Uint32Array;
}

const COMMANDS = { writes: 'SET', reads: 'GET', limits: 'limiter', mix: 'mix', fill: 'SET' } as const;

const config = readConfig<RespLoadConfig>();
const meter = new Meter(config);
const targets = await findTargets();
if (config.mode === 'limits') await loadLimiter((targets[0] as Target).address, config.ca);
const connections = Array.from({ length: config.clients }, (_, i) => {
  const { address, keys } = targets[i % targets.length] as Target;
  return new RespConnection(
    address,
    (config.seed ?? 0) * SEEDS_PER_RUN + i,
    keys,
    COMMANDS[config.mode],
    config.valueBytes,
    meter,
    fail,
    config.ca,
  );
});
const { zipf } = config;
if (zipf !== undefined) {
  const pickers = targets.map(({ keys }, seed) => zipfPicker(keys, zipf, seed));
  connections.forEach((connection, i) => (connection.nextKey = pickers[i % targets.length] as () => number));
}
const inFlight = (): number => connections.reduce((sum, connection) => sum + connection.inFlight, 0);

if (config.mode === 'fill') await fill();
else await drive();
meter.print();
connections.forEach((connection) => connection.close());

async function drive(): Promise<void> {
  const finished = meter.run();
  if (config.perSecond > 0) pace();
  else for (const connection of connections) keepBusy(connection);
  await finished;
  await untilNoneInFlight(inFlight);
  if (config.perSecond > 0 && inFlight() > 0) meter.isBehind = true;
}

function keepBusy(connection: RespConnection): void {
  const next = (): void => {
    if (meter.isRunning) connection.send(config.pipeline, performance.now());
  };
  connection.onIdle = next;
  next();
}

function pace(): void {
  meter.countsLateReplies = true;
  const startedMs = performance.now();
  const betweenMs = 1000 / config.perSecond;
  let sent = 0;
  let turn = 0;
  const tick = (): void => {
    if (!meter.isRunning) return;
    const due = Math.floor((performance.now() - startedMs) / betweenMs) + 1 - sent;
    if (due > 0 && inFlight() + due > IN_FLIGHT_MAX) meter.isBehind = true;
    else if (due > 0) {
      const each = Math.max(1, Math.ceil(due / connections.length));
      for (let left = due; left > 0; left -= each) {
        const count = Math.min(each, left);
        (connections[turn++ % connections.length] as RespConnection).send(
          count,
          startedMs + sent * betweenMs,
          betweenMs,
        );
        sent += count;
      }
    }
    setTimeout(tick, TICK_MS);
  };
  tick();
}

/** Each of a node's connections writes one range of the node's keys. */
async function fill(): Promise<void> {
  meter.open();
  await Promise.all(
    connections.map((connection, i) => {
      const node = i % targets.length;
      const { keys } = targets[node] as Target;
      const sharing = Math.ceil((connections.length - node) / targets.length);
      const place = Math.floor(i / targets.length);
      const end = Math.floor(((place + 1) * keys.length) / sharing);
      let at = Math.floor((place * keys.length) / sharing);
      return new Promise<void>((resolve) => {
        const next = (): void => {
          if (at >= end) {
            resolve();
            return;
          }
          const count = Math.min(config.pipeline, end - at);
          connection.sendInOrder(count, at, performance.now());
          at += count;
        };
        connection.onIdle = next;
        next();
      });
    }),
  );
  meter.close();
}

/** Assigns keys to nodes. With fewer clients than nodes, some nodes get no load. */
async function findTargets(): Promise<Target[]> {
  const all = Uint32Array.from({ length: config.keys }, (_, i) => i);
  if (!config.slotMap) {
    const count = Math.min(config.addresses.length, config.clients);
    // A fill must write each key once, so the keys are divided among the nodes. Otherwise any node may get any key.
    return config.addresses.slice(0, count).map((address, node) => ({
      address,
      keys: config.mode === 'fill' ? all.filter((key) => key % count === node) : all,
    }));
  }
  const { addresses, ownerOf } = await fetchSlotMap(
    config.addresses[0] ?? '',
    config.ca ?? '',
    config.detours,
  );
  const owned: number[][] = addresses.map(() => []);
  for (const key of all) owned[ownerOf[slotOfKey(Buffer.from(keyName(key)))] as number]?.push(key);
  return addresses
    .map((address, node) => ({ address, keys: Uint32Array.from(owned[node] ?? []) }))
    .filter((target) => target.keys.length > 0);
}

function fail(why: string): void {
  process.stderr.write(`${why}\n`);
  process.exit(1);
}
