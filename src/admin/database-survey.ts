/**
 * Counts each database's keys across the cluster, for INFO. Each node reports the shards that it leads.
 *
 * The numbers are only for people and graphs, so a node that doesn't respond promptly is left out.
 */
import type { DatabaseFacts } from '../api/index.js';
import type { ByteReader, ByteWriter } from '../base/index.js';
import { BusTopic, type MessageBus } from '../bus/index.js';
import type { Timers } from '../ports/index.js';

const REPLY_MS_MAX = 200;
/** Means that a shard and this node's map disagree about which keys the shard owns, because of a slot migration. */
export const IN_FLUX = 0;
/** The delay before a survey is repeated because it overlapped a slot migration's commit. */
const REPEAT_MS = 20;
const REPEATS_MAX = 10;

type Done = (databases: readonly DatabaseFacts[]) => void;

export interface DatabaseSurveyDeps {
  readonly bus: MessageBus;
  readonly timers: Timers;
  /** The databases of the shards that this node leads. */
  readonly ledHere: () => readonly DatabaseFacts[];
  /** The result of `RedisOperations.routingOf` for the shards that this node leads. */
  readonly routingOfLed: () => number;
}

export class DatabaseSurvey {
  /** The callers of the survey in progress. Callers that arrive in the meantime share its result. */
  private waiters: Done[] = [];

  constructor(private readonly deps: DatabaseSurveyDeps) {
    deps.bus.handle(BusTopic.databasesQuery, (_, reply) =>
      reply((w) => {
        w.u64(deps.routingOfLed());
        for (const database of deps.ledHere()) writeDatabase(w, database);
      }),
    );
  }

  /** Returns the result directly if there are no other nodes to query. Otherwise, `done` gets it later. */
  ask(done: Done): readonly DatabaseFacts[] | null {
    const { bus, ledHere, routingOfLed } = this.deps;
    const isIdle = this.waiters.length === 0;
    if (isIdle && bus.linked().length === 0 && routingOfLed() !== IN_FLUX) return sumOf(ledHere());
    this.waiters.push(done);
    if (isIdle) this.survey(0);
    return null;
  }

  stop(): void {
    this.waiters = [];
  }

  private survey(repeats: number): void {
    if (this.waiters.length === 0) return;
    const { bus, timers, ledHere, routingOfLed } = this.deps;
    const routing = routingOfLed();
    const found = [...ledHere()];
    // If the nodes counted at different routing versions, some keys may be missing from `found` or counted twice.
    let isMixed = routing === IN_FLUX;
    bus.request(bus.linked(), BusTopic.databasesQuery, () => undefined, {
      timeoutMs: REPLY_MS_MAX,
      onReply: (r) => {
        if (r.u64() !== routing) isMixed = true;
        while (r.remaining > 0) found.push(readDatabase(r));
      },
      done: () => {
        if (isMixed && repeats < REPEATS_MAX)
          return void timers.after(REPEAT_MS, () => this.survey(repeats + 1));
        const databases = sumOf(found);
        for (const done of this.waiters.splice(0)) done(databases);
      },
    });
  }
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
