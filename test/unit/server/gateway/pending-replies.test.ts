/** Replies stay in order and use little memory. Compares with a plain array, and covers edge cases. */
import { describe, expect, it } from 'vitest';
import { ByteWriter, InvariantError, Prng } from '../../../../src/foundation/base/index.js';
import { PendingReplies, ReplyKind } from '../../../../src/server/gateway/replies/pending-replies.js';

function reply(pending: PendingReplies, out: ByteWriter, sequence: number, text: string): void {
  const isHead = pending.isFirst(sequence);
  const w = isHead ? out : pending.beginEarlyReply(sequence);
  w.utf8(text);
  if (!isHead) return pending.endEarlyReply(sequence);
  pending.completeFirst();
  pending.moveReadyInto(out);
}

describe('pending replies', () => {
  it('are sent in the order of the commands, whatever the order of the results', () => {
    const random = new Prng(11);
    const pending = new PendingReplies();
    const out = new ByteWriter();
    const waiting: { sequence: number; text: string }[] = [];
    let expected = '';
    for (let i = 0; i < 20_000; i++) {
      if (waiting.length === 0 || (waiting.length < 3_000 && random.below(2) === 0)) {
        const text = `${i}:${'x'.repeat(random.below(60))};`;
        waiting.push({ sequence: pending.push(ReplyKind.read, 1, 2, 1, 10, 0), text });
        expected += text;
      } else {
        const [next] = waiting.splice(random.below(Math.min(waiting.length, 40)), 1);
        if (next) reply(pending, out, next.sequence, next.text);
      }
    }
    for (const { sequence, text } of waiting) reply(pending, out, sequence, text);
    expect(Buffer.from(out.view()).toString()).toBe(expected);
    expect([pending.count, pending.earlyBytes, pending.commandBytes]).toEqual([0, 0, 0]);
  });

  it('a slow command in a long stream does not keep replies that were sent in memory', () => {
    const pending = new PendingReplies();
    const out = new ByteWriter();
    let arenaMax = 0;
    let previous = pending.push(ReplyKind.read, 0, 2, 0, 0, 0);
    for (let i = 0; i < 5_000; i++) {
      const next = pending.push(ReplyKind.read, 0, 2, 0, 0, 0);
      reply(pending, out, next, 'y'.repeat(1000)); // held: the one before it is still waiting
      const after = pending.push(ReplyKind.read, 0, 2, 0, 0, 0);
      reply(pending, out, previous, 'z');
      previous = after;
      arenaMax = Math.max(arenaMax, pending.early.buffer.length);
      out.reset();
    }
    expect(arenaMax).toBeLessThan(256 * 1024);
  });

  it('the memory of a burst is freed', () => {
    const pending = new PendingReplies();
    const out = new ByteWriter();
    const sequences = Array.from({ length: 5_000 }, () => pending.push(ReplyKind.read, 0, 3, 0, 0, 0));
    for (const sequence of sequences.reverse()) reply(pending, out, sequence, 'x'.repeat(100));
    expect(out.length).toBe(500_000);
    expect(pending.early.buffer.length).toBeLessThan(1024);
  });

  it('a second reply to one command violates an invariant', () => {
    const pending = new PendingReplies();
    const out = new ByteWriter();
    const first = pending.push(ReplyKind.read, 0, 2, 0, 0, 0);
    const second = pending.push(ReplyKind.read, 0, 2, 0, 0, 0);
    reply(pending, out, second, 'b');
    expect(() => pending.commandIndexOf(second)).toThrow(InvariantError);
    reply(pending, out, first, 'a');
    expect(() => pending.commandIndexOf(first)).toThrow(InvariantError);
  });
});
