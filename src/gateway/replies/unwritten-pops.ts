/**
 * Tracks one connection's pop commands, such as LPOP, until their replies have been written to the socket
 * (docs/decisions/0106-kept-replies.md). A pop starts out `early`: it has its result, but its reply isn't in the
 * connection's output buffer yet.
 *
 *   early --all earlier replies are in the output--> in the output --written to the socket--> acknowledged
 *
 * An acknowledged pop counts as delivered. When the connection closes, a pop's elements are requeued, unless its whole
 * reply has been passed to the connection's stream, even if the stream hasn't written it to the socket yet.
 */
import type { Pop } from '../request.js';

export class UnwrittenPops {
  /** Keyed by command sequence. */
  private readonly early = new Map<number, Pop>();
  /** The pops in output order, and the offset in the output at which each reply ends. */
  private readonly inOutput: Pop[] = [];
  private readonly ends: number[] = [];

  add(sequence: number, pop: Pop): void {
    this.early.set(sequence, pop);
  }

  /** Called when any command's reply has been added to the output, where it ends at `endBytes`. */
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

  /** Whether any reply ends after the first `bytes` of the output. */
  hasBeyond(bytes: number): boolean {
    return this.early.size > 0 || (this.ends.at(-1) ?? 0) > bytes;
  }

  endsAt(bytes: number): boolean {
    return this.ends.includes(bytes);
  }

  acknowledgeUpTo(bytes: number): void {
    const { inOutput, ends } = this;
    let count = 0;
    while (count < ends.length && (ends[count] as number) <= bytes) (inOutput[count++] as Pop).acknowledge();
    inOutput.splice(0, count);
    ends.splice(0, count);
  }

  /** Call this when the connection closes. `givenBytes` is how much output was passed to its stream. */
  close(givenBytes: number): void {
    this.acknowledgeUpTo(givenBytes);
    for (const pop of [...this.inOutput, ...this.early.values()]) pop.requeue();
    this.inOutput.length = this.ends.length = 0;
    this.early.clear();
  }
}
