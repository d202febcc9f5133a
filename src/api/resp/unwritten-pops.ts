/**
 * The pops of one connection whose replies have not been written to its socket (docs/decisions/0106-kept-replies.md).
 *
 *   early --its turn has come--> in the output --given to the stream, and written by it--> settled
 *
 * When the connection closes, a pop is put back unless the stream has been given the last byte of its reply.
 */
import type { Pop } from '../../gateway/index.js';

export class UnwrittenPops {
  /** By the sequences of their commands. */
  private readonly early = new Map<number, Pop>();
  /** In the order of the output, with the number of bytes of all output up to the end of each one's reply. */
  private readonly inOutput: Pop[] = [];
  private readonly ends: number[] = [];

  add(sequence: number, pop: Pop): void {
    this.early.set(sequence, pop);
  }

  /** The reply to this command, which needn't be a pop, is in the output and ends after this many bytes. */
  onOutput(sequence: number, endBytes: number): void {
    const pop = this.early.get(sequence);
    if (pop === undefined) return;
    this.early.delete(sequence);
    this.inOutput.push(pop);
    this.ends.push(endBytes);
  }

  /** Whether any reply ends within the first `bytes` of the output. */
  hasUpTo(bytes: number): boolean {
    return (this.ends[0] ?? Infinity) <= bytes;
  }

  /** Whether any reply doesn't. */
  hasBeyond(bytes: number): boolean {
    return this.early.size > 0 || (this.ends.at(-1) ?? 0) > bytes;
  }

  endsAt(bytes: number): boolean {
    return this.ends.includes(bytes);
  }

  settleUpTo(bytes: number): void {
    const { inOutput, ends } = this;
    let count = 0;
    while (count < ends.length && (ends[count] as number) <= bytes) (inOutput[count++] as Pop).settle();
    inOutput.splice(0, count);
    ends.splice(0, count);
  }

  /** The connection is closed, and its stream was given `givenBytes`. */
  close(givenBytes: number): void {
    this.settleUpTo(givenBytes);
    for (const pop of [...this.inOutput, ...this.early.values()]) pop.putBack();
    this.inOutput.length = this.ends.length = 0;
    this.early.clear();
  }
}
