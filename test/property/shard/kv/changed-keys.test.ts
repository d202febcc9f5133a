/**
 * Goal: a read that a follower answers ahead of its unapplied entries returns the same after those entries
 * (docs/design/reads.md#linearizable-reads). Method: a shard is read before and after it applies a few entries. The reads
 * export whole keys, so they notice any change that `visitChangedKeys` fails to report.
 */
import { expect, test } from 'vitest';
import { ByteWriter, Prng } from '../../../../src/foundation/base/index.js';
import type { ReplicaContext } from '../../../../src/replication/group/replica-context.js';
import { UnappliedWrites } from '../../../../src/replication/group/reads/unapplied-writes.js';
import {
  appendRequeue,
  DATA_COMMAND_LIST,
  encodeAcknowledge,
  encodeAddLinks,
  encodeEvict,
  encodeLimitLeases,
  encodePromote,
  encodeReap,
  encodeRedeliver,
  encodeSetBudget,
  encodeSetCeiling,
  visitChangedKeys,
} from '../../../../src/shard/kv/index.js';
import { commandOfCall } from '../../../../src/shard/kv/requests/admission.js';
import { encodeEvictForRules } from '../../../../src/shard/kv/requests/internal-commands.js';
import {
  beginCommand,
  encodeStoreScript,
  isLockedResult,
  isWriteOp,
  Op,
} from '../../../../src/shard/protocol/index.js';
import { Item, type ItemRef } from '../../../../src/shard/store/index.js';
import { makeEntry } from '../../../support/raft/builders.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';
import { evalCommand, scriptOf, scriptRunner } from '../../../support/script-engine.js';
import { EXAMPLES, latin1Bytes, requestOf } from '../../../unit/server/api/resp/recorded-calls.js';
import { call, cmd, dueForReap, encodeEntry, KvDriver, latin1 } from '../../../unit/shard/kv/kv-driver.js';
import { encoded, SCAN_FOR_RULES, setRules } from '../../../unit/shard/kv/rules/rule-driver.js';
import { ofNode, RESOLVE } from '../../../unit/shard/kv/sessions/node-requests.js';
import { step } from '../../../unit/shard/kv/transactions/part-requests.js';

/** After the result's tag and length, and the image's form and expiry. */
const TICK_AT = 14;

class Follower extends KvDriver {
  /** The number of reads that didn't wait. */
  earlyCount = 0;

  constructor() {
    super({ scripts: scriptRunner, valueBytesMax: 1 << 20 });
  }

  /** Applies the entries, whose last timestamp is `nowMs`. */
  check(entries: readonly Uint8Array[], reads: readonly Uint8Array[]): void {
    const appliedIndex = this.log.length;
    const raft = {
      commit: appliedIndex,
      term: 1,
      termAt: () => 1,
      recentEntry: (index: number) => ({
        ...makeEntry(index, 1, 'x'),
        data: entries[index - appliedIndex - 1],
      }),
    };
    const unapplied = new UnappliedWrites({
      raft,
      reader: this.kv,
      appliedIndex,
    } as unknown as ReplicaContext);
    unapplied.examineUpTo(appliedIndex + entries.length);
    const before = reads.map((read) =>
      unapplied.mayChange(read, 0, read.length) ? null : this.resultOf(read, unapplied.stampMs),
    );
    for (const entry of entries) this.kv.apply(this.log.push(entry), 1, entry, null);
    for (const [i, read] of reads.entries()) {
      if (before[i] === null) continue;
      this.earlyCount++;
      const after = this.resultOf(read, this.nowMs);
      if (after === before[i]) continue;
      const facts = { read: latin1(read), before: before[i], after, entries: entries.map(latin1) };
      expect.fail(JSON.stringify(facts).slice(0, 2000));
    }
  }

  /** Returns null if the follower wouldn't answer the read. */
  private resultOf(read: Uint8Array, nowMs: number): string | null {
    const out = new ByteWriter(64);
    const status = this.kv.read(read, 0, read.length, nowMs, out);
    // A key's image includes the shard's latest tick, which matters only if a script has written that key.
    if (commandOfCall(read, 0, read.length)?.name === 'export-key') out.buffer.fill(0, TICK_AT, TICK_AT + 8);
    return status !== 'done' || isLockedResult(out.buffer, 0) ? null : latin1(out.view());
  }
}

function exportsOf(keys: Iterable<string>, databases: readonly number[]): Uint8Array[] {
  return [...keys].flatMap((key) =>
    databases.flatMap((database) => [
      cmd.inDatabase(database, call('export-key', latin1Bytes(key), 1 << 20)),
      cmd.inDatabase(database, call('get-with-meta', latin1Bytes(key))),
    ]),
  );
}

test('C2c no recorded call changes a key that it doesn’t name', () => {
  const shard = new Follower();
  const recentKeys: string[] = [];
  for (const example of EXAMPLES) {
    if (example.setup.length === 0) shard.run(cmd.flushAll());
    if (!example.command.isWrite) continue;
    const words = example.words.slice(1, 30).filter(({ length }) => length < 100);
    recentKeys.unshift(...words.slice(0, 1));
    const reads = exportsOf(new Set([...words, ...recentKeys.slice(0, 6)]), [example.database, 1]);
    shard.check([encodeEntry(++shard.nowMs, [requestOf(example)])], reads);
  }
  expect(shard.earlyCount).toBeGreaterThan(EXAMPLES.length);
});

const NAMES = ['a', 'queue:a', 'cold:a', 'limited:a'];
const GROUPS = ['string', 'list', 'hash', 'set', 'sorted-set', 'stream'];
const KEYS = NAMES.flatMap((name) => GROUPS.map((group) => name + group));
const RULES = {
  'limited:': { bytesMax: 4000, ttlMs: 500 },
  'cold:': { bytesMax: 100, diskBytesMax: 1 << 20 },
  'queue:': { redeliver: true },
};
/** These return something random, or the shard's tick, or the replica's own statistics, or a position from which to watch for changes. */
const UNSTEADY = /rand|^export-key|^object\|(freq|idletime)|^watch-stamp/;

const examplesOf = (isWrite: boolean) =>
  DATA_COMMAND_LIST.filter((command) => command.isWrite === isWrite && !UNSTEADY.test(command.name))
    .map((command) => EXAMPLES.filter((each) => each.command === command && each.succeeds))
    .filter(({ length }) => length > 0);
const [READS, WRITES] = [examplesOf(false), examplesOf(true)];

function randomCall(prng: Prng, examples: typeof READS): Uint8Array {
  const { command, words } = prng.pick(prng.pick(examples));
  const group = command.definition?.group ?? '';
  const key = (): string => prng.pick(NAMES) + (GROUPS.includes(group) ? group : prng.pick(GROUPS));
  const changed = words.map((word, at) =>
    command.keys.some(({ firstAt, isCounted }) => !isCounted && firstAt === at) || word === words[1]
      ? key()
      : word,
  );
  const bytes = requestOf({
    command,
    database: prng.pick([0, 0, 0, 1]),
    words: command.name.includes('|') ? words : changed,
  });
  return prng.chance(0.03) ? bytes.slice(0, prng.between(1, bytes.length)) : bytes;
}

class Requests {
  private sequence = 0;
  private transactions = 0;
  private version = 1;

  constructor(
    private readonly prng: Prng,
    private readonly shard: Follower,
  ) {}

  private write(): Uint8Array {
    const { prng } = this;
    const [name, ttlMs] = [prng.pick(NAMES), prng.between(1, 200)];
    if (prng.chance(0.6)) return randomCall(prng, WRITES);
    return prng.pick([
      () => call('set', `${name}string`, ttlMs, 'px', ttlMs),
      () => call('hsetex', `${name}hash`, 'px', ttlMs, 'fields', 1, `f${ttlMs % 4}`, ttlMs),
      () => call('pexpire', prng.pick(KEYS), ttlMs),
      () => call('rpush', `${name}list`, 1, 2),
      () => ofNode(call('lpop', 'queue:alist'), ++this.sequence),
    ])();
  }

  private part(): Uint8Array[] {
    const { prng } = this;
    const script = evalCommand("return redis.call('set', ARGV[1], 's')", ['other'], [prng.pick(KEYS)]);
    return Array.from({ length: prng.between(1, 3) }, () => (prng.chance(0.05) ? script : this.write()));
  }

  private items(): ItemRef[] {
    const { kv } = this.shard;
    const item = new Item();
    const items: ItemRef[] = [];
    let cursor = 0;
    do cursor = kv.sweep(cursor, item, () => items.push({ hash: item.hash, version: item.version }));
    while (cursor !== 0);
    return items.filter(() => this.prng.chance(0.3));
  }

  next(): Uint8Array {
    const { prng, shard } = this;
    if (prng.chance(0.5)) return this.write();
    const recent = (last: number): number => Math.max(1, last - prng.below(3));
    const hashOf = (key: string): number => shard.kv.hash(latin1Bytes(key), 0, key.length) >>> 0;
    const finish = (): Uint8Array => step.finish(recent(this.transactions), prng.chance(0.8));
    return prng.pick([
      () => cmd.transaction(this.part()),
      () => this.part()[0] as Uint8Array,
      () => step.prepare(++this.transactions, this.part()),
      () => step.decide(1_000_000 + ++this.version, this.part()),
      () =>
        step.prepare(++this.transactions, [
          step.withRemoteKeys({ far: 'v' }, ['astring'], call('copy', 'far', 'astring', 'replace')),
        ]),
      ...Array.from({ length: 6 }, () => finish),
      () => step.resolve(recent(this.transactions)),
      () => step.forget(1_000_000 + this.version),
      () => encoded((w) => encodeReap(w, dueForReap(shard.kv, shard.nowMs, 10))),
      () => encoded((w) => encodeEvict(w, this.items(), prng.pick(['all', 'expiring', 'none']))),
      () => encoded((w) => encodeEvictForRules(w, this.items())),
      () => encoded((w) => encodePromote(w, KEYS.map(hashOf))),
      () =>
        encoded((w) =>
          encodeSetBudget(w, { version: ++this.version, bytesMax: prng.pick([0, 5000]), itemsMax: 0 }),
        ),
      () => encoded((w) => encodeSetCeiling(w, 1)),
      () => encoded((w) => encodeLimitLeases(w, { bytes: 1, items: 1 })),
      () => encoded((w) => encodeAddLinks(w, [])),
      () => encoded((w) => encodeStoreScript(w, scriptOf('return 1'), true)),
      () => encoded((w) => encodeAcknowledge(w, 77, this.sequence, [recent(this.sequence)])),
      () => encoded((w) => encodeRedeliver(w, 77, shard.kv.unacknowledgedPops.get(77)?.heardAt ?? 0)),
      () =>
        encoded(
          (w) => (
            beginCommand(w, Op.requeue),
            appendRequeue(w, 77, recent(this.sequence), new Uint8Array(0))
          ),
        ),
      () => ofNode(RESOLVE, recent(this.sequence + 1)),
      () => prng.pick([cmd.mark(), SCAN_FOR_RULES, setRules(++this.version, RULES)]),
    ])();
  }

  /** Ends the transactions that were left prepared, so that their locks don't pile up. */
  finishAll(): Uint8Array[] {
    return Array.from({ length: Math.min(20, this.transactions) }, (_, i) =>
      step.finish(this.transactions - i),
    );
  }
}

test.each([1, 2, 3].slice(0, seedsToPlay(3)))(
  'C2c a read that needn’t wait returns the same before and after random entries (seed %i)',
  (seed) => {
    const prng = new Prng(seed);
    const shard = new Follower();
    shard.run(setRules(1, RULES));
    const requests = new Requests(prng, shard);
    const exports = exportsOf(KEYS, [0, 1]);
    for (let round = 0; round < 1500; round++) {
      const entries = Array.from({ length: prng.between(1, 2) }, () =>
        encodeEntry(
          (shard.nowMs += prng.below(15)),
          round % 20 === 0 ? requests.finishAll() : [requests.next(), requests.next()],
        ),
      );
      const reads = Array.from({ length: 20 }, () => randomCall(prng, READS));
      reads.push(cmd.transaction(reads.slice(0, 2), [], true), call('hgetall', `${prng.pick(NAMES)}hash`));
      shard.check(entries, [...exports, ...reads]);
    }
    expect(shard.earlyCount).toBeGreaterThan(50_000);
  },
);

test('an op changes all keys unless it is known to change only those that it names', () => {
  const { kv } = new Follower();
  const known = Object.entries(Op).flatMap(([name, op]) => {
    const entry = encodeEntry(1, [Uint8Array.of(op, 0, 0, 0)]);
    return isWriteOp(op) && visitChangedKeys(kv, entry, () => undefined) ? [name] : [];
  });
  // `Requests` should have each op that is added here.
  expect(known.sort().join(' ')).toBe(
    'acknowledge addLinks call decide demote evict evictExpiring evictForRules finish forget limitLeases mark prepare ' +
      'promote reap releaseReplies resolve setBudget setCeiling storeScript transaction',
  );
});
