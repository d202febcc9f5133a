/**
 * Counts the uses of a shard's keys for eviction (docs/design/memory.md#eviction). A use counts in the table of the
 * shard's evictor, and in that of every prefix rule that evicts the key to stay below a limit. None of this is part of
 * the replicated state.
 */
import type { Evictor, Item, SweepSource, UseTable } from '../../store/index.js';
import type { ShardRules } from '../rules/shard-rules.js';

export interface UsedShard {
  readonly evictor: Evictor | null;
  readonly rules: ShardRules;
  readonly databases: { readonly inMemory: SweepSource };
  hash(bytes: Uint8Array, start: number, end: number): number;
}

/** `isLocal` is true if the other replicas don't run the command. */
export function countUse(
  shard: UsedShard,
  hash: number,
  bytes: Uint8Array,
  start: number,
  end: number,
  isLocal: boolean,
): void {
  const { evictor, rules } = shard;
  if (evictor !== null && evictor.uses !== null) countIn(evictor.uses, hash, isLocal);
  if (!rules.hasEvictors) return;
  for (let rule = rules.match(bytes, start, end); rule !== null; rule = rule.parent)
    if (rule.evictor !== null) countIn(rule.evictor.usesIn(shard.databases.inMemory), hash, isLocal);
}

function countIn(uses: UseTable, hash: number, isLocal: boolean): void {
  if (isLocal) uses.onRead(hash);
  else uses.onWrite(hash);
}

/** What a slot migration sends along with the item. */
export function usageOf({ evictor, rules }: Pick<UsedShard, 'evictor' | 'rules'>, item: Item): number {
  let uses = evictor?.uses ?? null;
  for (let rule = uses === null ? rules.ruleOf(item) : null; rule !== null; rule = rule.parent)
    uses ??= rule.evictor?.uses ?? null;
  return uses?.usageOf(item.hash | 0) ?? 0;
}

/** Takes over the result of another shard's `usageOf`, after the item has been stored. */
export function mergeUsage({ evictor, rules, databases }: UsedShard, item: Item, usage: number): void {
  evictor?.uses?.adopt(item.hash | 0, usage);
  for (let rule = rules.ruleOf(item); rule !== null; rule = rule.parent)
    rule.evictor?.usesIn(databases.inMemory).adopt(item.hash | 0, usage);
}

/** See `UseTable.fit`. */
export function fitUseTables({ evictor, rules }: UsedShard): void {
  evictor?.uses?.fit();
  if (rules.hasEvictors) for (const rule of rules.list) rule.evictor?.uses?.fit();
}

/** The tables, by numbers that are the same at every replica: 0 for the shard's, and its prefix's hash for a rule's. */
export function useTablesOf(shard: UsedShard): Map<number, UseTable> {
  const tables = new Map<number, UseTable>();
  const uses = shard.evictor?.uses ?? null;
  if (uses !== null) tables.set(0, uses);
  for (const { evictor, usage, options } of shard.rules.list) {
    if (evictor === null || (evictor.uses === null && usage.itemsInMemory === 0)) continue;
    const { prefix } = options;
    tables.set(shard.hash(prefix, 0, prefix.length) || 1, evictor.usesIn(shard.databases.inMemory));
  }
  return tables;
}
