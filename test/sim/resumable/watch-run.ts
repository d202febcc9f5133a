/**
 * Clients watch keys, directly and through the proxy, while nodes fail and keys move. Each client has its own keys, and a
 * second connection with which it changes one of them between WATCH and EXEC, or only comes close to that. So it knows the
 * reply to every EXEC: nil if a key has changed, and a commit otherwise. Only a direct connection may get an error, only
 * around a fault, and never because its watch was lost.
 */
import assert from 'node:assert/strict';

import { faultsExcusing } from '../../../chaos/verdict/excuses.js';
import { CLOSED, Connection, ERROR, ProgramRun, type Program } from './program-run.js';

const CLIENTS = 12;
const FAULTS = 4;
const FLOOD_KEYS = 20;
const SET_AND_FAIL = "redis.call('set',KEYS[1],1);error('undo')";

export interface WatchCounts {
  committed: number;
  aborted: number;
  failed: number;
}

/** For each kind of key: how to create it, what changes it, and what doesn't. `other` is likely in another shard. */
function stepsFor(key: string, other: string): readonly (readonly [string[], string[][], string[][]])[] {
  const failingScripts = [[`EVAL ${SET_AND_FAIL} 1 ${key}`], [`EVAL ${SET_AND_FAIL} 2 ${key} ${other}`]];
  return [
    [
      [`DEL ${key}`],
      [
        [`SET ${key} 1`],
        [`SET ${key} 1`, `DEL ${key}`],
        [`SET ${key} 1 PX 1`],
        [`MSET ${key} 1 ${other} 1`, `DEL ${key} ${other}`],
        [`SET ${other} 1`, `RENAME ${other} ${key}`, `RENAME ${key} ${other}`],
      ],
      [[`DEL ${key}`], [`SET ${other} 1`, `MSETNX ${key} 1 ${other} 1`], ...failingScripts],
    ],
    [
      [`DEL ${key}`, `SADD ${key} a`],
      [[`DEL ${key}`], [`SADD ${key} b`, `SREM ${key} b`], [`EXPIRE ${key} 999`]],
      [[`SADD ${key} a`], ...failingScripts],
    ],
    [
      [`DEL ${key}`, `XGROUP CREATE ${key} g 0 MKSTREAM`, `XADD ${key} 1-1 f v`],
      [[`XADD ${key} * f v`], [`DEL ${key}`, `XGROUP CREATE ${key} g 0 MKSTREAM`], [`DEL ${key}`]],
      [[`XREADGROUP GROUP g c STREAMS ${key} >`, `XACK ${key} g 1-1`], ...failingScripts],
    ],
  ];
}

class Run extends ProgramRun {
  readonly counts: WatchCounts = { committed: 0, aborted: 0, failed: 0 };

  /** Creates and deletes unrelated keys. */
  *flood(): Program {
    const connection = new Connection(this.world, this.proxy.address);
    for (let round = 0; !this.isStopping; round++) {
      const keys = Array.from({ length: FLOOD_KEYS }, (_, i) => `flood${round}:${i}`);
      yield connection.ask(`MSET ${keys.join(' 1 ')} 1`, `DEL ${keys.join(' ')}`);
      yield this.rest();
    }
  }

  /** The keys of the first half of the clients have the prefix that `moveKeys` places. */
  *client(number: number): Program {
    const { world, counts } = this;
    const { prng, cluster } = world;
    const name = `c${number < CLIENTS / 2 ? 0 : 1}:${number}:`;
    const isDirect = number % 2 === 0;
    const second = new Connection(world, this.proxy.address);
    let connection: Connection | null = null;
    for (let round = 1; !this.isStopping; round++) {
      const startMs = world.loop.now();
      connection ??= new Connection(world, isDirect ? prng.pick(cluster.addresses) : this.proxy.address);
      const keys = Array.from({ length: 1 + prng.below(3) }, (_, i) => `${name}${round % 5}:${i}`);
      const steps = keys.map((key) => prng.pick(stepsFor(key, `other:${name}${round}`)));
      yield second.ask(...steps.flatMap(([setup]) => setup));
      const [watched = '']: string[] = yield connection.ask(`WATCH ${keys.join(' ')}`);
      const isChanged = prng.chance(0.5);
      const meddling = prng.pick(prng.pick(steps)[isChanged ? 1 : 2]);
      yield this.rest();
      yield second.ask(...meddling);
      yield this.rest();
      const result = prng.pick([`${name}result`, `{${keys[0]}}result`]);
      const replies: string[] = yield connection.ask('MULTI', `SET ${result} ${round}`, 'EXEC');
      const reply = replies[2] ?? '';
      const [stored] = yield second.ask(`GET ${result}`);
      const what = `WATCH ${keys.join(' ')}: ${watched}; ${meddling.join('; ')}; EXEC: ${reply}`;
      assert.ok(!second.isClosed, 'the proxy closed a connection');
      assert.ok(!watched.includes('OUTCOMEUNKNOWN'), what);
      if (isDirect && ERROR.test(reply)) {
        counts.failed++;
        const span = { fromMs: startMs, untilMs: world.loop.now() };
        assert.ok(faultsExcusing(this.faults, span).length > 0, `without a fault: ${what}`);
        if (reply !== CLOSED) assert.equal(reply.includes('EXECABORT'), watched !== 'OK', what);
        const mayHaveRun = !isChanged && (reply === CLOSED || reply.includes('OUTCOMEUNKNOWN'));
        assert.ok(mayHaveRun || stored !== String(round), what);
        connection.close();
        connection = null;
      } else {
        counts[isChanged ? 'aborted' : 'committed']++;
        assert.equal(`${watched} ${reply}`, isChanged ? 'OK []' : 'OK [OK]', what);
        assert.equal(stored === String(round), !isChanged, what);
      }
    }
  }
}

export function runWatches(seed: number): WatchCounts {
  const run = new Run(1 + (seed % 3), seed);
  run.start(run.flood());
  for (let i = 0; i < CLIENTS; i++) run.start(run.client(i));
  run.playFaults(FAULTS);
  return run.counts;
}
