/** How a shard's leader paces the dropping of orphaned keys. */
import { expect, test } from 'vitest';
import type { CommandSink } from '../../../src/group/index.js';
import { ShardOwnership } from '../../../src/replicas/shard-ownership.js';

/** The leader of a shard that has already applied its new ownership, which another node proposed. */
class Leader {
  nowMs = 0;
  readonly serves = true;
  readonly machine = { memory: { ownership: { epoch: 5 }, isDroppingOrphans: true, coldTier: null } };
  readonly replies: (() => void)[] = [];
  readonly restsMs: number[] = [];
  private readonly ownership = new ShardOwnership({
    host: { replica: () => this },
    view: { state: { shards: [{ id: 1, epoch: 5 }] } },
    clock: { monoMs: () => this.nowMs },
    timers: { after: (ms: number) => this.restsMs.push(ms) },
  } as never);

  submitWrite(bytes: Uint8Array, _start: number, _end: number, sink: CommandSink, token: number): void {
    this.replies.push(() => sink.onResult(token, bytes, 0, 0));
  }

  /** Returns the number of commands so far. */
  pollAt(nowMs: number): number {
    this.nowMs = nowMs;
    this.ownership.poll();
    return this.replies.length;
  }
}

test('the paused requests run before the first step, and one step is in flight at a time', () => {
  const leader = new Leader();
  expect([0, 249, 250, 500].map((nowMs) => leader.pollAt(nowMs))).toEqual([0, 0, 8, 8]);
});

test.each([
  [0, 16],
  [10, 6],
  [100, 1],
])('a step that commits in %i ms and applies in 16 ms is followed by a rest of %i ms', (commitMs, restMs) => {
  const leader = new Leader();
  leader.pollAt(0);
  leader.pollAt(250);
  leader.nowMs += commitMs;
  for (const reply of leader.replies) {
    leader.nowMs += 2;
    reply();
  }
  expect(leader.restsMs).toEqual([restMs]);
});
