/** Sends rounds of inputs to a cluster and runs the checks. Each round is generated from one seed. */
import { Prng } from '../../src/foundation/base/index.js';
import {
  Bystander,
  checkGrowth,
  checkNoException,
  checkRunning,
  Finding,
  inTime,
  LIMITS,
  usageOf,
  type Usage,
} from './checks.js';
import type { FuzzedCluster } from './cluster.js';
import { sendInput, type Input, type InputSource } from './input.js';

/** A round's inputs are sent concurrently. */
const INPUTS_PER_ROUND = 64;

export function inputsOf(source: InputSource, seed: number): Input[] {
  return Array.from({ length: INPUTS_PER_ROUND }, (_, i) => source.draw(new Prng(seed).stream(`input ${i}`)));
}

export class Fuzzer {
  readonly counts = { rounds: 0, inputs: 0, replied: 0 };

  private constructor(
    private readonly cluster: FuzzedCluster,
    private readonly bystander: Bystander,
    private readonly before: readonly Usage[],
  ) {}

  static async begin(cluster: FuzzedCluster): Promise<Fuzzer> {
    cluster.recorder.stopRecording();
    const bystander = await Bystander.connect(cluster.target);
    await bystander.emptyCluster();
    await bystander.check();
    return new Fuzzer(
      cluster,
      bystander,
      await Promise.all(cluster.nodes.map((node) => usageOf(node, LIMITS))),
    );
  }

  async playRound(source: InputSource, seed: number, limits = LIMITS): Promise<void> {
    const served = (work: Promise<void>): Promise<void> =>
      inTime(work, 'another client got no reply', limits);
    let lastAlone = Promise.resolve(0);
    const send = async (input: Input, i: number): Promise<void> => {
      const begin = (): Promise<number> => sendInput(input, new Prng(seed).stream(`sending ${i}`));
      const sent = input.isAlone === true ? (lastAlone = lastAlone.then(begin)) : begin();
      if ((await inTime(sent, `input ${i} was neither answered nor closed`, limits)) > 0)
        this.counts.replied++;
      this.counts.inputs++;
    };
    try {
      await served(this.bystander.check());
      await Promise.all([...inputsOf(source, seed).map(send), served(this.bystander.check())]);
      await served(this.bystander.check());
      await served(this.bystander.emptyCluster());
    } catch (error) {
      // Clients may notice a crash before this process is notified. A node that still reports its usage hasn't crashed.
      if (error instanceof Finding)
        await Promise.all(this.cluster.nodes.map((node) => usageOf(node, limits)));
      throw error;
    }
    checkRunning(this.cluster.nodes);
    checkNoException(this.cluster.target);
    this.counts.rounds++;
  }

  /** Checks all nodes, and returns the growth of the target since `begin`. */
  async checkGrowth(limits = LIMITS): Promise<Usage> {
    const all: Usage[] = [];
    for (const [i, node] of this.cluster.nodes.entries())
      all.push(await checkGrowth(node, this.before[i] as Usage, limits));
    return all[0] as Usage;
  }

  close(): void {
    this.bystander.close();
  }
}
