/**
 * The batches that this replica proposed and that are not applied yet, in index order.
 *
 * Each batch is bound to the index and the term of its entry. If another entry was committed at that index, the
 * batch was rolled back and its clients get `OUTCOME_UNKNOWN`, never the results of the other entry. When the
 * replica loses its leadership the batches stay: their entries may still be committed. The gateway's deadline
 * bounds how long a client waits for that.
 */
import { assert, ByteWriter, type LogIndex, type Term } from '../../base/index.js';
import { putFailed } from '../../kv/index.js';
import { answerInternalError, type CommandSink } from '../command-sink.js';
import type { WriteBatch } from './write-batch.js';

interface Proposal {
  readonly index: LogIndex;
  readonly term: Term;
  readonly batch: WriteBatch;
  readonly proposedAtMs: number;
  /** How many of its commands have their results. A paused entry has answered some. */
  answered: number;
}

export class Proposals {
  /** Places before `head` are empty, so that a batch is garbage while it is still young. */
  private queue: (Proposal | undefined)[] = [];
  private head = 0;
  private readonly scratch = new ByteWriter(128);

  get length(): number {
    return this.queue.length - this.head;
  }

  add(index: LogIndex, term: Term, batch: WriteBatch, proposedAtMs: number): void {
    // A leader that lost its leadership and won it again may propose below the index of proposals that were
    // rolled back.
    while (this.length > 0) {
      const last = this.queue[this.queue.length - 1] as Proposal;
      if (last.index < index) break;
      this.queue.pop();
      this.answerUnknown(last, 'the entry was rolled back');
    }
    this.queue.push({ index, term, batch, proposedAtMs, answered: 0 });
  }

  /** The batch of the entry that is about to be applied; null when another replica proposed it. */
  peek(index: LogIndex, term: Term): WriteBatch | null {
    this.answerUpTo(index - 1);
    const first = this.queue[this.head];
    return first !== undefined && first.index === index && first.term === term ? first.batch : null;
  }

  /** When the oldest batch was proposed; Infinity if there is none. */
  get oldestProposedAtMs(): number {
    return this.queue[this.head]?.proposedAtMs ?? Infinity;
  }

  /** Sends the result of the next command of the batch that `peek` returned. */
  answer(position: number, bytes: Uint8Array, start: number, end: number): void {
    const first = this.queue[this.head];
    if (first === undefined || position >= first.batch.count) return;
    const { sinks, tokens } = first.batch;
    first.answered = position + 1;
    (sinks[position] as CommandSink).onResult(tokens[position] as number, bytes, start, end);
  }

  /** Applying the command at this position threw, in the batch that `peek` returned. -1: it was no command. */
  fail(position: number): void {
    const first = this.queue[this.head] as Proposal;
    const { sinks, tokens } = first.batch;
    this.drop();
    if (position >= first.answered) {
      first.answered = position + 1;
      answerInternalError(sinks[position] as CommandSink, tokens[position] as number);
    }
    this.answerUnknown(first, 'the replica failed to apply the entry');
  }

  /** Removes the batch that `peek` returned, and returns when it was proposed. */
  take(index: LogIndex): number {
    const first = this.queue[this.head];
    if (first?.index !== index) assert(false, `no proposal at ${index}`);
    this.drop();
    return first.proposedAtMs;
  }

  /**
   * Other entries were applied up to this index, or a snapshot replaced them: the outcome of the batches up
   * to it is unknown.
   */
  answerUpTo(index: LogIndex): void {
    for (;;) {
      const first = this.queue[this.head];
      if (first === undefined || first.index > index) return;
      this.drop();
      this.answerUnknown(first, 'another entry took its place in the log');
    }
  }

  /** The replica stops, and will not learn the outcomes. */
  answerAll(message: string): void {
    for (let i = this.head; i < this.queue.length; i++) {
      this.answerUnknown(this.queue[i] as Proposal, message);
    }
    this.queue = [];
    this.head = 0;
  }

  private drop(): void {
    this.queue[this.head++] = undefined;
    if (this.head > 64 && this.head * 2 > this.queue.length) {
      this.queue = this.queue.slice(this.head);
      this.head = 0;
    }
  }

  private answerUnknown({ batch, answered }: Proposal, message: string): void {
    const scratch = this.scratch;
    scratch.reset();
    putFailed(scratch, 'OUTCOME_UNKNOWN', message, 0);
    for (let i = answered; i < batch.count; i++) {
      (batch.sinks[i] as CommandSink).onResult(batch.tokens[i] as number, scratch.buffer, 0, scratch.length);
    }
  }
}
