/**
 * Counts the keys of each database over the whole cluster, for INFO. Every node answers for the shards that it leads.
 *
 * The figures are for people and graphs: a node that doesn't answer at once is left out.
 */
import type { DatabaseFacts } from '../../api/index.js';
import { BusTopic, type BusListener, type MessageBus } from '../../gateway/index.js';
import { ByteReader, ByteWriter, EMPTY_BYTES, type NodeId } from '../../base/index.js';
import type { CancelTimer, Timers } from '../../ports/index.js';

const ANSWER_MS_MAX = 200;

type Done = (databases: readonly DatabaseFacts[]) => void;

export interface DatabaseSurveyDeps {
  readonly bus: MessageBus;
  readonly timers: Timers;
  /** The databases of the shards that this node leads. */
  readonly ledHere: () => readonly DatabaseFacts[];
}

/** The question that waits for answers. Everybody who asks meanwhile gets the same ones. */
interface Question {
  readonly number: number;
  readonly waitsFor: Set<NodeId>;
  readonly found: DatabaseFacts[];
  readonly askers: Done[];
  readonly cancel: CancelTimer;
}

export class DatabaseSurvey implements BusListener {
  private question: Question | null = null;
  private lastNumber = 0;
  private readonly w = new ByteWriter(256);
  private readonly reader = new ByteReader(EMPTY_BYTES);

  constructor(private readonly deps: DatabaseSurveyDeps) {
    deps.bus.listen([BusTopic.databasesQuery, BusTopic.databases], this);
  }

  /** Returns the answer if there is no other node to ask; else `done` gets it later. */
  ask(done: Done): readonly DatabaseFacts[] | null {
    if (this.question !== null) {
      this.question.askers.push(done);
      return null;
    }
    const { bus, timers, ledHere } = this.deps;
    const nodes = bus.linked();
    if (nodes.length === 0) return sumOf(ledHere());
    this.question = {
      number: ++this.lastNumber,
      waitsFor: new Set(nodes),
      found: [...ledHere()],
      askers: [done],
      cancel: timers.after(ANSWER_MS_MAX, () => this.finish()),
    };
    this.w.reset();
    this.w.u32(this.question.number);
    for (const node of nodes) bus.send(node, BusTopic.databasesQuery, this.w.buffer, 0, this.w.length);
    return null;
  }

  onMessage(from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    const r = this.reader.reset(bytes, start, end);
    const number = r.u32();
    if (topic === BusTopic.databasesQuery) this.answer(from, number);
    else if (this.question?.number === number && this.question.waitsFor.delete(from)) {
      while (r.remaining > 0) this.question.found.push(readDatabase(r));
      if (this.question.waitsFor.size === 0) this.finish();
    }
  }

  stop(): void {
    this.question?.cancel();
    this.question = null;
  }

  private answer(to: NodeId, number: number): void {
    const { w } = this;
    w.reset();
    w.u32(number);
    for (const { database, keys, expires, averageTtlMs } of this.deps.ledHere()) {
      w.u8(database);
      w.u64(keys);
      w.u64(expires);
      w.u64(Math.round(averageTtlMs));
    }
    this.deps.bus.send(to, BusTopic.databases, w.buffer, 0, w.length);
  }

  private finish(): void {
    const { question } = this;
    if (question === null) return;
    this.question = null;
    question.cancel();
    const databases = sumOf(question.found);
    for (const done of question.askers) done(databases);
  }
}

function readDatabase(r: ByteReader): DatabaseFacts {
  return { database: r.u8(), keys: r.u64(), expires: r.u64(), averageTtlMs: r.u64() };
}

/** One row for each database, in their order. */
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
