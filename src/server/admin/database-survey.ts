/**
 * Counts each database's keys across the cluster, for INFO. Each node reports the shards that it has replicas of, so a
 * node that is down or slow leaves no gap. Tools find the databases to copy or delete this way, so there is no result
 * rather than one that lacks a shard.
 */
import type { DatabaseFacts } from '../api/index.js';
import type { ByteReader, ByteWriter, GroupId, LogIndex } from '../../foundation/base/index.js';
import { BusTopic, type MessageBus } from '../../cluster/bus/index.js';
import type { Timers } from '../../foundation/ports/index.js';

const REPLY_MS_MAX = 200;
/** The delay before a survey is repeated, which helps if it overlapped a slot migration's commit. */
const REPEAT_MS = 20;
const REPEATS_MAX = 10;

/** One replica's keys. */
export interface ShardCount {
  readonly shard: GroupId;
  readonly appliedIndex: LogIndex;
  readonly databases: readonly DatabaseFacts[];
}

/** Gets null if no replica of some shard has reported its keys. */
type Done = (databases: readonly DatabaseFacts[] | null) => void;

export interface DatabaseSurveyDeps {
  readonly bus: MessageBus;
  readonly timers: Timers;
  /** Counts can be summed only if all were taken at the same routing version, which changes when keys move. */
  readonly map: () => {
    readonly routingVersion: number;
    readonly shards: readonly { readonly id: GroupId }[];
  };
  /** The counts of the replicas here that own the keys that the map assigns to their shards. */
  readonly countHere: () => readonly ShardCount[];
}

export class DatabaseSurvey {
  /** The callers of the survey in progress. Callers that arrive in the meantime share its result. */
  private waiters: Done[] = [];

  constructor(private readonly deps: DatabaseSurveyDeps) {
    deps.bus.handle(BusTopic.databasesQuery, (_, reply) =>
      reply((w) => {
        w.u64(deps.map().routingVersion);
        for (const count of deps.countHere()) writeCount(w, count);
      }),
    );
  }

  /** Returns the result directly if all shards have a replica here. Otherwise, `done` gets it later. */
  ask(done: Done): readonly DatabaseFacts[] | null {
    const local = totalOf(this.deps.map().shards, this.deps.countHere());
    if (local === null && this.waiters.push(done) === 1) this.survey(0);
    return local;
  }

  stop(): void {
    this.waiters = [];
  }

  private survey(repeats: number): void {
    if (this.waiters.length === 0) return;
    const { bus, timers, map, countHere } = this.deps;
    const { routingVersion, shards } = map();
    const counts = [...countHere()];
    bus.request(bus.linked(), BusTopic.databasesQuery, () => undefined, {
      timeoutMs: REPLY_MS_MAX,
      onReply: (r) => {
        if (r.u64() === routingVersion) while (r.remaining > 0) counts.push(readCount(r));
      },
      done: (silent) => {
        const databases = totalOf(shards, counts);
        if (databases === null && silent.length === 0 && repeats < REPEATS_MAX)
          return void timers.after(REPEAT_MS, () => this.survey(repeats + 1));
        for (const done of this.waiters.splice(0)) done(databases);
      },
    });
  }
}

/** Sums the newest count of each shard. Returns null if a shard has none. */
function totalOf(
  shards: readonly { readonly id: GroupId }[],
  counts: readonly ShardCount[],
): DatabaseFacts[] | null {
  const newest = new Map<GroupId, ShardCount>();
  for (const count of counts)
    if (count.appliedIndex > (newest.get(count.shard)?.appliedIndex ?? -1)) newest.set(count.shard, count);
  if (!shards.every(({ id }) => newest.has(id))) return null;
  return sumOf(shards.flatMap(({ id }) => newest.get(id)?.databases ?? []));
}

function writeCount(w: ByteWriter, { shard, appliedIndex, databases }: ShardCount): void {
  w.u32(shard);
  w.u64(appliedIndex);
  w.u8(databases.length);
  for (const database of databases) writeDatabase(w, database);
}

function readCount(r: ByteReader): ShardCount {
  const [shard, appliedIndex] = [r.u32(), r.u64()];
  return { shard, appliedIndex, databases: Array.from({ length: r.u8() }, () => readDatabase(r)) };
}

function writeDatabase(w: ByteWriter, { database, keys, expires, averageTtlMs }: DatabaseFacts): void {
  w.u8(database);
  w.u64(keys);
  w.u64(expires);
  w.u64(Math.round(averageTtlMs));
}

function readDatabase(r: ByteReader): DatabaseFacts {
  return { database: r.u8(), keys: r.u64(), expires: r.u64(), averageTtlMs: r.u64() };
}

/** Returns one row per database, sorted by database number. */
export function sumOf(parts: readonly DatabaseFacts[]): DatabaseFacts[] {
  const sums = new Map<number, DatabaseFacts>();
  for (const part of parts) {
    const { database } = part;
    const sum = sums.get(database) ?? { database, keys: 0, expires: 0, averageTtlMs: 0 };
    const expires = sum.expires + part.expires;
    const ttlSumMs = sum.expires * sum.averageTtlMs + part.expires * part.averageTtlMs;
    sums.set(database, {
      database,
      keys: sum.keys + part.keys,
      expires,
      averageTtlMs: expires === 0 ? 0 : ttlSumMs / expires,
    });
  }
  return [...sums.values()].sort((a, b) => a.database - b.database);
}
