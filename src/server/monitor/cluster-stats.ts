/**
 * Merges several nodes' responses into one response for the cluster. Pure. The first response is from the node that
 * received the request.
 */
import { decodeLatin1, type NodeId } from '../../foundation/base/index.js';
import { usesOf } from '../../shard/kv/index.js';
import type {
  ClientInfo,
  ClientsResponse,
  HotKey,
  LoadStep,
  SlotLoadResponse,
  SlowCommandsResponse,
  TopKeysResponse,
} from '../../foundation/ports/index.js';

export interface Replies<T> {
  readonly replies: readonly [T, ...T[]];
  readonly silentNodes: readonly NodeId[];
}

/** Adds up each key's counts. Several nodes count the same key if followers serve reads or the leader has changed. */
export function joinTopKeys(
  { replies, silentNodes }: Replies<TopKeysResponse>,
  limit: number,
): TopKeysResponse {
  const hot = new Map<string, HotKey>();
  for (const row of replies.flatMap((reply) => reply.hot)) {
    const name = `${row.shard} ${row.database} ${row.keyBytes} ${decodeLatin1(row.key)}`;
    const { reads = 0, misses = 0, writes = 0 } = hot.get(name) ?? {};
    hot.set(name, {
      ...row,
      reads: reads + row.reads,
      misses: misses + row.misses,
      writes: writes + row.writes,
    });
  }
  const big = replies.flatMap((reply) => reply.big).sort((a, b) => b.valueBytes - a.valueBytes);
  return {
    isSampling: replies[0].isSampling,
    windowMs: Math.max(...replies.map(({ windowMs }) => windowMs)),
    reads: sumOf(replies, 'reads'),
    writes: sumOf(replies, 'writes'),
    hot: [...hot.values()].sort((a, b) => usesOf(b) - usesOf(a)).slice(0, limit),
    big: big.slice(0, limit),
    searchedKeys: sumOf(replies, 'searchedKeys'),
    totalKeys: sumOf(replies, 'totalKeys'),
    silentNodes,
  };
}

export function joinSlowCommands(
  { replies, silentNodes }: Replies<SlowCommandsResponse>,
  limit: number,
): SlowCommandsResponse {
  const commands = replies.flatMap((reply) => reply.commands).sort((a, b) => b.atMs - a.atMs);
  return { commands: commands.slice(0, limit), silentNodes };
}

export function joinClients(
  { replies, silentNodes }: Replies<ClientsResponse>,
  limit: number,
): ClientsResponse {
  const idleMsOf = ({ protocol, idleMs, ageMs }: ClientInfo): number =>
    protocol === 'resp' ? idleMs : ageMs;
  const busierFirst = (a: ClientInfo, b: ClientInfo): number =>
    b.pendingCommands - a.pendingCommands || b.unsentBytes - a.unsentBytes || idleMsOf(a) - idleMsOf(b);
  const clients = replies.flatMap((reply) => reply.clients).sort(busierFirst);
  return { clients: clients.slice(0, limit), total: sumOf(replies, 'total'), silentNodes };
}

export function joinSlotLoads({ replies, silentNodes }: Replies<SlotLoadResponse>): SlotLoadResponse {
  const steps = new Map<number, LoadStep>();
  for (const { atMs, reads, writes } of replies.flatMap((reply) => reply.steps)) {
    const before = steps.get(atMs);
    steps.set(atMs, { atMs, reads: added(reads, before?.reads), writes: added(writes, before?.writes) });
  }
  return { ...replies[0], steps: [...steps.values()].sort((a, b) => a.atMs - b.atMs), silentNodes };
}

function added(counts: readonly number[], others: readonly number[] = []): number[] {
  return counts.map((count, at) => count + (others[at] ?? 0));
}

function sumOf<Field extends string>(rows: readonly Record<Field, number>[], field: Field): number {
  return rows.reduce((sum, row) => sum + row[field], 0);
}
