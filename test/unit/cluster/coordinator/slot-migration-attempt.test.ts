/** An attempt to merge two real state machines, on a virtual clock, over a network that the test slows down. */
import { expect, it } from 'vitest';

import { ByteWriter, must } from '../../../../src/foundation/base/index.js';
import { Attempt, SEALED_MS_MAX } from '../../../../src/cluster/coordinator/slot-migrations/attempt.js';
import { CopyPace } from '../../../../src/cluster/coordinator/slot-migrations/copy-pace.js';
import type { CoordinatorPorts } from '../../../../src/cluster/coordinator/index.js';
import { isWriteOp, Op, putFailed } from '../../../../src/shard/protocol/index.js';
import {
  applyMetaCommand,
  encodeBeginSlotMigration,
  encodeSlotMigrationStep,
  openSlotMigration,
} from '../../../../src/cluster/meta/index.js';
import { makeState } from '../../../support/loop/meta.js';
import { call, cmd, encodeEntry, KvDriver } from '../../shard/kv/kv-driver.js';

const slots = { firstSlot: 8192, lastSlot: 16_383 };
const merge = encodeBeginSlotMigration({ kind: 'merge', note: '', source: 2, target: 1, slots });
const waiting = applyMetaCommand(makeState(3, 2), merge).state;
const { state } = applyMetaCommand(
  waiting,
  encodeSlotMigrationStep(must(openSlotMigration(waiting), 'plan'), 'start'),
);

class World {
  readonly shards = state.shards.map(
    ({ firstSlot, lastSlot }) => new KvDriver({ firstSlot, lastSlot, valueBytesMax: 2 ** 24 }),
  );
  readonly source = this.shards[1] as KvDriver;
  nowMs = 0;
  copyBytesPerSecondMax = 2 ** 30;
  growthBytesPerSecond = 0;
  /** Whether a command is lost on its way to the shard. */
  isLost: (op: number) => boolean = () => false;
  /** How long a command and its result take. */
  delayMsOf: (op: number, bytes: number) => number = () => 1;
  private readonly timers: { atMs: number; run: () => void }[] = [];

  after(delayMs: number, run: () => void): void {
    this.timers.push({ atMs: this.nowMs + delayMs, run });
    this.timers.sort((a, b) => a.atMs - b.atMs);
  }

  /** Returns the attempt's final step, or '' if it hasn't finished after ten minutes. */
  run(sealedMsMax = 2000): string {
    const ports: Partial<Record<keyof CoordinatorPorts, unknown>> = {
      state: () => state,
      settings: () => this,
      settingsOfShard: () => ({ key: '', commands: [] }),
      copyMemory: {
        hasRoom: () => true,
        sourceBytes: () => 2 ** 30 + (this.growthBytesPerSecond * this.nowMs) / 1000,
      },
      monoMs: () => this.nowMs,
      after: this.after.bind(this),
      askShard: this.askShard,
    };
    let end = '';
    const plan = must(openSlotMigration(state), 'plan');
    new Attempt(
      ports as CoordinatorPorts,
      state,
      plan,
      sealedMsMax,
      new CopyPace(),
      (step) => (end = step),
    ).start(0, 0);
    while (end === '' && this.nowMs < 600_000) {
      const { atMs, run } = must(this.timers.shift(), 'a timer');
      for (const shard of this.shards) shard.nowMs += Math.floor(atMs) - Math.floor(this.nowMs);
      this.nowMs = atMs;
      run();
    }
    return end;
  }

  /** Keeps the source's clock running. */
  write(): void {
    this.source.run(cmd.set('{a}clock', 'v'));
    this.after(5000, () => this.write());
  }

  private readonly askShard: CoordinatorPorts['askShard'] = (id, command, done, waitMs = 2000) => {
    const { kv, log, nowMs } = this.shards[id - 1] as KvDriver;
    const [op = 0] = command;
    const out = new ByteWriter();
    if (this.isLost(op)) putFailed(out, 'UNAVAILABLE', '', 0);
    else if (isWriteOp(op)) {
      const entry = encodeEntry(nowMs, [command]);
      kv.apply(log.push(entry), 1, entry, {
        onResult: (_, bytes, start, end) => out.bytes(bytes, start, end),
      });
    } else kv.read(command, 0, command.length, nowMs, out);
    const delayMs = this.delayMsOf(op, command.length + out.length);
    if (delayMs > waitMs) {
      out.reset();
      putFailed(out, 'DEADLINE_EXCEEDED', '', 0);
    }
    this.after(Math.min(delayMs, waitMs), () => done(out.view()));
  };
}

function withLargeValue(): World {
  const world = new World();
  world.source.run(call('setrange', '{a}', 100_000, 'x'));
  world.source.run(cmd.inDatabase(1, cmd.set('{a}', 'v')));
  world.write();
  return world;
}

it('a value that takes minutes at the allowed speed does not make the source give up', () => {
  const world = withLargeValue();
  world.copyBytesPerSecondMax = 1024;
  expect(world.run()).toBe('commit');
  expect(world.nowMs).toBeGreaterThan(95_000);
});

it('a higher speed takes effect during the wait after a large value', () => {
  const world = withLargeValue();
  world.copyBytesPerSecondMax = 1024;
  world.after(5000, () => (world.copyBytesPerSecondMax = 2 ** 30));
  expect(world.run()).toBe('commit');
  expect(world.nowMs).toBeLessThan(6000);
});

/** Returns how long it takes to copy 8 MiB from a shard whose clients keep writing. */
function secondsFor(options: Partial<World>): number {
  const world = new World();
  for (let i = 0; i < 8192; i++) world.source.run(cmd.set(`{a}${i}`, 'v'.repeat(1000)));
  const write = (): void => {
    for (let i = 0; i < 8192; i += 64) world.source.run(cmd.set(`{a}${i}`, 'v'));
    world.after(500, write);
  };
  write();
  expect(Object.assign(world, options).run()).toBe('commit');
  return world.nowMs / 1000;
}

const SLOW_ROUNDS = { copyBytesPerSecondMax: 4 * 2 ** 20, delayMsOf: () => 30 };

it('a copy from a busy shard is throttled, but keeps 1/4 of the allowed speed if rounds are slow', () => {
  // 8 MiB at 1 MiB per second. Batches of a fixed size would take 40 s.
  expect(secondsFor(SLOW_ROUNDS)).toBeGreaterThan(7);
  expect(secondsFor(SLOW_ROUNDS)).toBeLessThan(10);
  expect(secondsFor({ ...SLOW_ROUNDS, copyBytesPerSecondMax: 12 * 2 ** 20 })).toBeLessThan(4);
});

it('a copy speeds up if its source would soon be full', () => {
  const options = { ...SLOW_ROUNDS, copyBytesPerSecondMax: 8 * 2 ** 20 };
  // At the least speed, it would take 4 s.
  expect(secondsFor({ ...options, growthBytesPerSecond: 20e6 })).toBeLessThan(3.3);
});

const slowWrites = (op: number): number => (op === Op.receive ? 400 : 1);

it('several batches are in flight if the target is slow', () => {
  // One batch of 512 KiB at a time would take 6.4 s.
  expect(secondsFor({ delayMsOf: slowWrites })).toBeLessThan(3.5);
});

it('batches that arrive before a lost one are sent again, in the same attempt', () => {
  let count = 0;
  secondsFor({ delayMsOf: slowWrites, isLost: (op) => op === Op.receive && ++count % 7 === 3 });
  expect(count).toBeGreaterThan(25);
});

it('a batch that takes longer than the first deadline arrives', () => {
  const world = withLargeValue();
  world.delayMsOf = (_, bytes) => bytes / 20;
  expect(world.run()).toBe('commit');
});

it.each([
  [2000, 'attempt'],
  [SEALED_MS_MAX, 'abort'],
])('a seal that outlasts a limit of %i ms ends with the step "%s"', (sealedMsMax, step) => {
  const world = withLargeValue();
  world.delayMsOf = (op) => (op === Op.seal ? Infinity : 1);
  expect(world.run(sealedMsMax)).toBe(step);
});
