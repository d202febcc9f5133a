/**
 * Sends reads to one node five times a second, without waiting for earlier replies. It reads the keys that pulse.ts
 * writes. A client that waits for replies sends nothing while its node is paused, so it would never see the replies of
 * a leader that was deposed during the pause.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { Prng } from '../../src/foundation/base/index.js';
import { pulseKey, PULSE_MS } from './pulse.js';
import { record, REPLY_MS_MAX, type ClientContext, type RespConnection } from './workers.js';
import type { WorkloadResult } from './workloads.js';

/** The number of reads that each connection sends every `PULSE_MS`. */
const READS = 2;
const FAILED: WorkloadResult = { status: 'fail', output: null };

/**
 * Reads from the node with this zero-based index in the list of addresses. One connection keeps its order, so its reads run in
 * batches. The other waives it, so its reads reach the healthy shards while another shard is down.
 */
export async function readImpatiently(
  context: ClientContext,
  tags: readonly string[],
  prng: Prng,
  node: number,
): Promise<void> {
  await Promise.all(
    [false, true].map((waivesOrder) =>
      new ImpatientReader(context, tags, prng.stream(`waives ${waivesOrder}`), node, waivesOrder).run(),
    ),
  );
}

class ImpatientReader {
  private connection: RespConnection | null = null;

  constructor(
    private readonly context: ClientContext,
    private readonly tags: readonly string[],
    private readonly prng: Prng,
    private readonly node: number,
    private readonly waivesOrder: boolean,
  ) {}

  async run(): Promise<void> {
    const { context, tags, prng } = this;
    let lastRead = Promise.resolve();
    while (!context.isOver) {
      this.connection ??= await this.connect().catch(() => null);
      for (let i = 0; i < READS && this.connection !== null; i++)
        lastRead = this.read(this.connection, pulseKey(prng.pick(tags), context.nowNs()));
      await sleep(PULSE_MS);
    }
    // Closing the connection would fail the reads in flight, without any fault. Their replies arrive in order.
    await Promise.race([lastRead, sleep(REPLY_MS_MAX, undefined, { ref: false })]);
    this.connection?.close();
  }

  private async connect(): Promise<RespConnection> {
    const connection = await this.context.connectResp(this.context.addresses()[this.node] as string);
    // The node may be paused, so the reads don't wait for this reply.
    if (this.waivesOrder) connection.call('CLIENT', 'NO-ORDER', 'ON').catch(() => undefined);
    return connection;
  }

  private async read(connection: RespConnection, key: string): Promise<void> {
    await record(this.context, this.context.history.freshClient(), { op: 'get', key }, async () => {
      const reply = await connection.call('GET', key).catch(() => undefined);
      if (reply === undefined && this.connection === connection) this.connection = null;
      return typeof reply === 'string' || reply === null ? { status: 'ok', output: reply } : FAILED;
    });
  }
}
