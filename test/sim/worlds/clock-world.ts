/** A simulated cluster whose clocks a test sets, with checks that its keys keep their remaining time. */
import { expect } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import type { Machine } from '../world/cluster.js';
import { BackupWorld } from './backup-world.js';

export const HOUR_MS = 3_600_000;
const TTL_MS = 1_800_000;
export const EARLY_MS_MAX = 500;
export const OUTAGE_MS = 60_000;
export const SHARDS = 3;

export class ClockWorld extends BackupWorld {
  private sets = 0;

  at(index: number): Machine {
    return must(this.cluster.machines[index], 'machine');
  }

  say(...words: string[]): string {
    return askRedis(this, this.at(0), words);
  }

  /** Restarts the machines together. The node at `down` stays down. */
  restartTogether(indexes: readonly number[], outageMs: number, down = -1): void {
    for (const index of indexes) this.cluster.crash(this.at(index), 'power');
    this.run(outageMs);
    for (const index of indexes) if (index !== down) this.cluster.start(this.at(index));
    this.run(15_000);
  }

  /**
   * Gives every shard a string, and a small and a large hash, with expiries. Returns a check that none of them has lost
   * time, or has gained more than `lateMs`.
   */
  setKeys(shards = [1, 2, 3]): (lateMs?: number) => void {
    const queries: string[][] = [];
    const ttl = String(TTL_MS);
    const beganMs = this.loop.now();
    for (const shard of shards) {
      const [text, small, large] = ['s', 'h', 'l'].map(
        (kind) => `{${keysOf(shard, SHARDS, 1).join()}}${kind}${this.sets}`,
      ) as [string, string, string];
      const fields = Array.from({ length: 600 }, (_, i) => `f${i}`);
      const replies = sendRedis(this, this.at(0), [
        ['SET', text, 'v', 'PX', ttl],
        ['HSETEX', small, 'PX', ttl, 'FIELDS', '1', 'f1', 'v'],
        ['HSETEX', large, 'PX', ttl, 'FIELDS', '600', ...fields.flatMap((field) => [field, 'v'.repeat(300)])],
      ])();
      expect(replies).toEqual(['OK', '1', '1']);
      queries.push(['PTTL', text], ...[small, large].map((key) => ['HPTTL', key, 'FIELDS', '1', 'f1']));
    }
    this.sets++;
    const tookMs = this.loop.now() - beganMs;
    return (lateMs = 1000) => {
      for (const query of queries) {
        const leftMs = Number(/-?\d+/.exec(this.say(...query))?.[0]);
        const dueMs = beganMs + TTL_MS - this.loop.now();
        expect(leftMs, query.join(' ')).toBeGreaterThan(dueMs - EARLY_MS_MAX);
        expect(leftMs, query.join(' ')).toBeLessThan(dueMs + tookMs + lateMs);
      }
    };
  }

  /** Checks that an absolute expiry and a script's `TIME` refer to the true time. */
  checkWallClock(): void {
    for (const shard of [1, 2, 3]) {
      const key = keysOf(shard, SHARDS, 1).join();
      const nowMs = Math.floor(this.at(0).clock.wallMs());
      expect(this.say('SET', key, 'v', 'PXAT', String(nowMs + 20_000))).toBe('OK');
      expect(Math.abs(Number(this.say('PTTL', key)) - 20_000)).toBeLessThan(EARLY_MS_MAX);
      expect(Number(this.say('PEXPIRETIME', key))).toBe(nowMs + 20_000);
      expect(
        Math.abs(Number(this.say('EVAL', "return redis.call('TIME')[1]", '1', key)) - nowMs / 1000),
      ).toBeLessThan(2);
    }
  }

  /** Lets a majority agree again, after the clock of node 2 was wrong and node 3 was down. */
  repair(): void {
    this.at(1).clock.wallOffsetMs = 0;
    this.cluster.start(this.at(2));
    this.run(5000);
  }
}

export function newWorld(nodes = 3): ClockWorld {
  const world = new ClockWorld(SHARDS, 4, undefined, { nodes });
  for (const { clock } of world.cluster.machines) clock.synchronize();
  return world;
}
