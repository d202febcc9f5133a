/** The `proxy` workload: pipelines of numbered calls (chaos/workloads/numbered-calls.ts) through `quorate proxy`. */
import type { Prng } from '../../src/foundation/base/index.js';
import { NumberedCalls, type CallCounts, type SendCall } from '../workloads/numbered-calls.js';
import type { RespClient } from './resp-client.js';
import { rest, type ClientContext } from './workers.js';

/** Overlapping faults can leave a shard without a majority for longer than the proxy waits by default. It waits a third of this. */
export const PROXY_FLAGS = ['--timeout', '540s'];
const CONNECTIONS = 4;
const PIPELINE_CALLS_MAX = 12;
const PAUSE_MS_MAX = 200;

export class ProxyClients {
  private readonly calls = new NumberedCalls('proxy');

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
    private readonly connect: () => Promise<RespClient>,
  ) {}

  async run(): Promise<void> {
    const clients = Array.from({ length: CONNECTIONS }, async (_, i) => {
      const prng = this.prng.stream(`connection ${i}`);
      while (!this.context.isOver) await this.callUntilFailure(prng);
    });
    await Promise.all(clients);
  }

  async finish(): Promise<CallCounts> {
    const client = await this.context.connectResp(this.prng.pick(this.context.addresses()));
    return this.calls.audit((command) => client.call(...command)).finally(() => client.close());
  }

  private async callUntilFailure(prng: Prng): Promise<void> {
    const client = await this.connect();
    const send: SendCall = async (request) => (await client.callAll(request)).at(-1) ?? null;
    for (let isWorking = true; isWorking && !this.context.isOver;) {
      const pipeline = Array.from({ length: prng.between(1, PIPELINE_CALLS_MAX) }, () =>
        this.calls.call(send, () => this.context.nowNs() / 1e6),
      );
      isWorking = (await Promise.all(pipeline)).every(Boolean);
      await rest(this.context, prng.below(PAUSE_MS_MAX));
    }
    client.close();
  }
}
