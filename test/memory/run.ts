/** One memory run on a cluster of three real nodes (docs/internals/testing.md#the-memory-run). */
import { ReplyError, RespClient } from '../../chaos/clients/resp-client.js';
import {
  createNodes,
  isReady,
  startCluster,
  until,
  type Sandbox,
  type ServerNode,
} from '../../chaos/processes/process-cluster.js';
import { residentBytesMax } from '../../chaos/verdict/check-resources.js';
import { Prng } from '../../src/foundation/base/index.js';
import { chargeBytesMax } from '../../src/cluster/coordinator/memory-shares.js';
import { residentBytesBound } from '../../src/foundation/settings/index.js';
import { ITEM_CHARGE_BYTES } from '../../src/shard/store/index.js';
import { figureOf, peakResidentBytes, residentBytes } from '../support/processes/live-node.js';
import { Batch, poolOf, type Command } from './phases.js';

const MIB = 1024 * 1024;
const SHARDS = 4;
/** The nodes' limit is this far above the bound, so their memory pressure rises as soon as they exceed it. */
const LIMIT_ABOVE_BOUND_BYTES = 16 * MIB;
/** Without eviction, the data grows to this part of the shards' budgets. Writes may be rejected from 90%. */
const FULL_RATIO = 0.88;
/** A generous estimate of what an argument costs beyond its bytes. With too low an estimate, the run would overfill the shards. */
const ARGUMENT_OVERHEAD_BYTES = 48;
const ROUND_BYTES_MAX = 2 * MIB;
const ROUND_COMMANDS_MAX = 600;
/** Tiny elements are slow to write, so a phase also ends after one argument for this many bytes of `memory.max`. */
const BYTES_PER_ARGUMENT = 1000;
const BATCHES_MAX = 24;

export interface MemoryRunOptions {
  readonly seed: number;
  readonly memoryMaxBytes: number;
  /** How much to write, as a multiple of `memory.max`. */
  readonly times: number;
  readonly eviction: 'none' | 'lru' | 'lfu';
  /** Default: `disk`. */
  readonly storage?: 'disk' | 'memory';
  readonly note: (line: string) => void;
}

/** A failed check. */
export class Violation extends Error {}

const mib = (bytes: number): number => Math.round(bytes / MIB);

export class MemoryRun {
  private readonly prng: Prng;
  private readonly pool: string;
  private batches: Batch[] = [];
  private batchCount = 0;
  private writtenBytes = 0;
  private retryCount = 0;
  private clients: RespClient[] = [];
  nodes: readonly ServerNode[] = [];

  constructor(private readonly options: MemoryRunOptions) {
    this.prng = new Prng(options.seed).stream(options.eviction);
    this.pool = poolOf(this.prng);
  }

  /** Returns a summary. Throws a `Violation` at the first failed check. */
  async run(sandbox: Sandbox): Promise<string> {
    const { memoryMaxBytes, times, eviction, note } = this.options;
    await this.start(sandbox);
    const sizes = (read: (node: ServerNode) => number): string =>
      this.nodes.map((node) => mib(read(node))).join(', ');
    while (this.writtenBytes < times * memoryMaxBytes) {
      const phase = await this.nextPhase();
      const progress = (this.writtenBytes / memoryMaxBytes).toFixed(1);
      note(
        `${progress}x: ${phase}; data ${mib(await this.dataBytes())} MiB, resident ${sizes(residentBytes)} MiB`,
      );
      this.checkNodes();
    }
    const evictedCounts = await Promise.all(
      this.nodes.map((node) => figureOf(node, 'quorate_cache_evicted_total')),
    );
    const evictedCount = evictedCounts.reduce((sum, count) => sum + count);
    return (
      `eviction ${eviction}: wrote ${mib(this.writtenBytes)} MiB, evicted ${evictedCount} keys, and repeated ${this.retryCount} commands after TRYAGAIN; ` +
      `the nodes peaked at ${sizes(peakResidentBytes)} MiB, and the bound is ${mib(this.boundBytes)} MiB`
    );
  }

  close(): void {
    for (const client of this.clients) client.close();
  }

  private async start(sandbox: Sandbox): Promise<void> {
    const { memoryMaxBytes, eviction, storage = 'disk' } = this.options;
    const limitBytes = Math.ceil(this.boundBytes) + LIMIT_ABOVE_BOUND_BYTES;
    const flags = {
      '--storage': storage,
      '--shards': SHARDS,
      '--eviction-policy': eviction,
      '--memory-max': memoryMaxBytes,
      '--internal-memory-limit-bytes': limitBytes,
      '--limits-request-timeout-ms': 60_000,
    };
    const nodes = (this.nodes = await createNodes(sandbox, 3, Object.entries(flags).flat().map(String)));
    if (storage === 'disk') await startCluster(sandbox, nodes, SHARDS);
    else {
      for (const node of nodes) node.start();
      await until(async () => (await Promise.all(nodes.map(isReady))).every(Boolean), 'all nodes are ready');
    }
    const first = nodes[0] as ServerNode;
    const budgetBytes = (): Promise<number> => figureOf(first, 'quorate_cache_budget_bytes');
    await until(async () => (await budgetBytes()) > 0.95 * this.usableBytes, 'the shards have budgets');
    this.clients = await Promise.all(nodes.map((node) => RespClient.connect(node.resp)));
  }

  private get usableBytes(): number {
    return chargeBytesMax({ bytesMax: this.options.memoryMaxBytes, itemsMax: 0 });
  }

  /** Runs a random phase, and returns what it did. */
  private async nextPhase(): Promise<string> {
    const { prng, options } = this;
    this.batches = this.batches.filter(({ isEmpty }) => !isEmpty);
    const isFull =
      options.eviction === 'none' && (await this.dataBytes()) > 0.8 * FULL_RATIO * this.usableBytes;
    const mayWrite = !isFull && this.batches.length < BATCHES_MAX;
    if (mayWrite && (this.batches.length === 0 || prng.chance(0.7))) {
      const batch = new Batch(++this.batchCount, prng, this.pool, options.memoryMaxBytes / 128);
      this.batches.push(batch);
      await this.write(batch, batch.write(), (0.1 + prng.unit()) * options.memoryMaxBytes);
      return `wrote ${batch.describe()}`;
    }
    if (this.batches.length === 0 || prng.chance(0.03)) {
      this.batches = [];
      await this.sendAll([['FLUSHALL']]);
      return 'flushed';
    }
    const largest = this.batches.reduce((a, b) => (b.bytes > a.bytes ? b : a));
    const batch = prng.chance(0.7) ? largest : prng.pick(this.batches);
    const every = prng.pick([2, 4, 10, 50]);
    if (batch.isString && mayWrite && prng.chance(0.4)) {
      await this.write(batch, batch.resize(), options.memoryMaxBytes);
      return `resized ${batch.describe()}`;
    }
    if (!batch.isString && prng.chance(0.4)) {
      await this.sendAll(batch.deleteElements(every));
      return `kept one element in ${every} of ${batch.describe()}`;
    }
    const how = prng.pick(['DEL', 'UNLINK', 'PEXPIRE'] as const);
    const isAll = prng.chance(0.3) || this.batches.length === BATCHES_MAX;
    await this.sendAll(batch.deleteKeys(isAll ? Infinity : every, how));
    return `${how} of ${isAll ? 'all keys' : `all but one key in ${every}`} of ${batch.describe()}`;
  }

  /** Sends writes until they have `bytesMax` bytes or, without eviction, until memory is nearly full. */
  private async write(batch: Batch, commands: Iterable<Command>, bytesMax: number): Promise<void> {
    const { eviction, memoryMaxBytes } = this.options;
    const endBytes = this.writtenBytes + bytesMax;
    let argumentsLeft = memoryMaxBytes / BYTES_PER_ARGUMENT;
    let roomBytes = eviction === 'none' ? 0 : Infinity;
    for (const round of this.roundsOf(commands)) {
      const words = round.flat();
      const bytes = bytesOf(words);
      const costBytes =
        batch.chargeRatioMax * bytes +
        ARGUMENT_OVERHEAD_BYTES * words.length +
        batch.keyChargeMax * round.length;
      if (roomBytes < costBytes) roomBytes = FULL_RATIO * this.usableBytes - (await this.dataBytes());
      if (roomBytes < costBytes) return;
      await this.send(round).catch(async (error: unknown) => {
        const data = `${mib(await this.dataBytes())} of ${mib(this.usableBytes)} MiB`;
        this.options.note(`a write to ${batch.describe()} failed, with data of ${data}`);
        throw error;
      });
      roomBytes -= costBytes;
      this.writtenBytes += bytes;
      argumentsLeft -= words.length;
      if (this.writtenBytes >= endBytes || argumentsLeft <= 0) return;
    }
  }

  private async sendAll(commands: Iterable<Command>): Promise<void> {
    for (const round of this.roundsOf(commands)) await this.send(round);
  }

  private *roundsOf(commands: Iterable<Command>): Iterable<Command[]> {
    const bytesMax = Math.min(ROUND_BYTES_MAX, this.options.memoryMaxBytes / 128);
    let round: Command[] = [];
    let bytes = 0;
    for (const command of commands) {
      round.push(command);
      bytes += bytesOf(command) + ARGUMENT_OVERHEAD_BYTES * command.length;
      if (bytes < bytesMax && round.length < ROUND_COMMANDS_MAX) continue;
      yield round;
      [round, bytes] = [[], 0];
    }
    if (round.length > 0) yield round;
  }

  /** Divides the commands among the nodes. TRYAGAIN is flow control, and any other error fails the run. */
  private async send(round: readonly Command[]): Promise<void> {
    const count = Math.ceil(round.length / this.clients.length);
    const sendPart = async (client: RespClient, i: number): Promise<void> => {
      let left = round.slice(i * count, (i + 1) * count);
      await until(async () => {
        const replies = await client.callAll(left);
        left = left.filter(([name], at) => {
          const reply = replies[at];
          if (!(reply instanceof ReplyError)) return false;
          if (!reply.text.startsWith('TRYAGAIN')) throw new Violation(`${name} failed: ${reply.text}`);
          return true;
        });
        this.retryCount += left.length;
        return left.length === 0;
      }, 'the nodes accept the commands');
    };
    await Promise.all(this.clients.map(sendPart));
  }

  /** The shards' charge on the node that has the most. */
  private async dataBytes(): Promise<number> {
    const read = async (node: ServerNode): Promise<number> =>
      (await figureOf(node, 'quorate_cache_bytes')) +
      ITEM_CHARGE_BYTES * (await figureOf(node, 'quorate_cache_items'));
    return Math.max(...(await Promise.all(this.nodes.map(read))));
  }

  /**
   * The bound is the one without scripts, because the run's scripts are small. Without a disk, it is the one for a node
   * whose followers lag, which they do on a busy machine.
   */
  private get boundBytes(): number {
    const { storage, memoryMaxBytes } = this.options;
    return storage === 'memory'
      ? residentBytesBound(storage, memoryMaxBytes, 1, false)
      : residentBytesMax(memoryMaxBytes);
  }

  private checkNodes(): void {
    const { boundBytes } = this;
    for (const node of this.nodes) {
      const peakBytes = peakResidentBytes(node);
      if (peakBytes > boundBytes)
        throw new Violation(
          `node ${node.number} peaked at ${mib(peakBytes)} MiB; the bound is ${mib(boundBytes)} MiB`,
        );
      if (node.log().includes('memory is near its limit'))
        throw new Violation(`node ${node.number} reported memory pressure`);
    }
  }
}

function bytesOf(words: Command): number {
  return words.reduce<number>((sum, word) => sum + String(word).length, 0);
}
