/**
 * The `cluster-client` workload. Real Redis Cluster libraries read and write the keys of the `register` and `counter`
 * workloads, so `linearizable` checks their operations together with those of all other clients. Each library keeps one
 * client for the whole run, which has to follow every failover, split and merge by itself.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { Prng } from '../../src/foundation/base/index.js';
import type { OpenOperation } from '../history/history-record.js';
import type { LibraryFindings } from '../verdict/check-cluster-clients.js';
import type { ClusterLibrary } from './cluster-libraries.js';
import { ReplyError } from './resp-client.js';
import { AFTER_FAILURE_MS, defaultMix, outputOf, wordsOf, Worker, type ClientContext } from './workers.js';
import type { ClientRequest, WorkloadResult } from './workloads.js';

const WORKERS = 4;
const MIX = defaultMix(['register', 'counter']);
/** How long a library may take to reach every slot range in the end. */
export const REACH_MS = 20_000;

export class ClusterClients {
  private successes = 0;
  private doubts = 0;

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
    private readonly library: ClusterLibrary,
  ) {}

  async run(): Promise<void> {
    const { context, prng } = this;
    const ask = this.ask.bind(this);
    const workers = Array.from(
      { length: WORKERS },
      (_, i) => new LibraryWorker(context, prng.stream(`${i}`), ask),
    );
    await Promise.all(workers.map((worker) => worker.run()));
  }

  /** Writes to the slot range of each hash tag, for up to `waitMs`, and closes the library's client. */
  async finish(tags: readonly string[], waitMs: number): Promise<LibraryFindings> {
    const { library, successes, doubts } = this;
    const redirects = library.redirects();
    const endMs = performance.now() + waitMs;
    const isReached = async (tag: string): Promise<boolean> => {
      for (; performance.now() < endMs; await sleep(AFTER_FAILURE_MS))
        if ((await library.call(['SET', `reached:${tag}`, library.name])).reply === 'OK') return true;
      return false;
    };
    const areReached = await Promise.all(tags.map(isReached));
    library.close();
    const unreached = tags.filter((_, i) => areReached[i] !== true);
    return { name: library.name, successes, redirects, doubts, unreached };
  }

  /** Records each time that a write may have run as an operation of its own, with an unknown outcome. */
  async ask(asked: ClientRequest, operation: OpenOperation): Promise<WorkloadResult> {
    const { history, nowNs } = this.context;
    const { reply, doubts } = await this.library.call(wordsOf(asked).map(String));
    const writes = asked.op === 'get' ? 0 : doubts;
    this.doubts += writes;
    // If the call failed, its own operation stands for one of them.
    for (let left = reply === undefined ? writes - 1 : writes; left > 0; left--) {
      const copy = { ...operation, client: history.freshClient() };
      history.begin(copy);
      history.end(copy, 'unknown', null, nowNs());
    }
    if (reply instanceof ReplyError)
      throw new Error(`${this.library.name}: ${asked.op} of ${asked.key}: ${reply.text}`);
    if (reply === undefined) return { status: writes > 0 ? 'unknown' : 'fail', output: null };
    this.successes++;
    return { status: 'ok', output: outputOf(asked, reply) };
  }
}

class LibraryWorker extends Worker {
  constructor(
    context: ClientContext,
    prng: Prng,
    protected readonly ask: ClusterClients['ask'],
  ) {
    super(context, prng, MIX);
  }
}
