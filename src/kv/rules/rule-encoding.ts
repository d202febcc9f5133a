/**
 * A rule by key prefix as a shard gets it, and its bytes in the log and in snapshots.
 *
 *   u64 version | u16 count | (u16 length + prefix | u64 bytesMax | u64 ttlMs | u8 eviction | [u64 diskBytesMax])…, prefixes ascending
 *
 * The highest bit of `eviction` says that `diskBytesMax` is there, and the next one that the rule redelivers.
 */
import { copyBytes, ShortBytesError, type ByteReader, type ByteWriter } from '../../base/index.js';
import { putKey } from '../encoding/command-encoding.js';

/** The position is on disk. `inherited`: as the next shorter prefix says, or else the cluster's policy. */
const EVICTIONS = ['inherited', 'never', 'lru', 'lfu', 'volatile'] as const;
export type RuleEviction = (typeof EVICTIONS)[number];

const HAS_DISK = 0x80;
const REDELIVERS = 0x40;

/** As many as the meta group has settings. */
const RULES_MAX = 256;
/** Keeps every expiry a safe integer. */
const TTL_MS_MAX = 2 ** 42;

export interface RuleOptions {
  readonly prefix: Uint8Array;
  /** The most that the charges of the prefix's items in memory may sum to in this shard; 0: no limit. */
  readonly bytesMax: number;
  /** The same for its items on disk; 0 or absent: the rule has no cold tier of its own. */
  readonly diskBytesMax?: number;
  /** The longest time to live; 0: no limit. */
  readonly ttlMs: number;
  readonly eviction: RuleEviction;
  /** Whether pops that a dead node left unsettled are put back. Absent: as the next shorter prefix says, or else no. */
  readonly redeliver?: boolean;
}

export interface RuleList {
  /** The map version from which the rules were taken. */
  readonly version: number;
  readonly rules: readonly RuleOptions[];
}

export function putRuleList(w: ByteWriter, { version, rules }: RuleList): void {
  w.u64(version);
  w.u16(rules.length);
  for (const rule of [...rules].sort(byPrefix)) {
    putKey(w, rule.prefix);
    w.u64(rule.bytesMax);
    w.u64(rule.ttlMs);
    const { diskBytesMax = 0 } = rule;
    w.u8(
      EVICTIONS.indexOf(rule.eviction) |
        (diskBytesMax > 0 ? HAS_DISK : 0) |
        (rule.redeliver ? REDELIVERS : 0),
    );
    if (diskBytesMax > 0) w.u64(diskBytesMax);
  }
}

/** Throws `ShortBytesError`. */
export function readRuleList(reader: ByteReader): RuleList {
  const version = reader.u64();
  const count = reader.u16();
  if (count > RULES_MAX) throw new ShortBytesError(`${count} rules`);
  const rules: RuleOptions[] = [];
  for (let i = 0; i < count; i++) {
    const prefix = copyBytes(reader.bytes(reader.u16()));
    const bytesMax = reader.u64();
    const ttlMs = reader.u64();
    const kind = reader.u8();
    const eviction = EVICTIONS[kind & ~(HAS_DISK | REDELIVERS)];
    if (eviction === undefined || ttlMs > TTL_MS_MAX) throw new ShortBytesError('options of a rule');
    const rule = {
      prefix,
      bytesMax,
      ttlMs,
      eviction,
      ...((kind & REDELIVERS) !== 0 && { redeliver: true }),
      ...(kind >= HAS_DISK && { diskBytesMax: reader.u64() }),
    };
    if (i > 0 && byPrefix(rules[i - 1] as RuleOptions, rule) >= 0)
      throw new ShortBytesError('order of rules');
    rules.push(rule);
  }
  return { version, rules };
}

/** 0 if the key `bytes[start, end)` begins with the prefix; else negative if the prefix sorts before it, or positive. */
export function comparePrefix(prefix: Uint8Array, bytes: Uint8Array, start: number, end: number): number {
  const length = Math.min(prefix.length, end - start);
  for (let i = 0; i < length; i++) {
    const difference = (prefix[i] as number) - (bytes[start + i] as number);
    if (difference !== 0) return difference;
  }
  return prefix.length - length;
}

function byPrefix({ prefix: a }: RuleOptions, { prefix: b }: RuleOptions): number {
  return comparePrefix(a, b, 0, b.length) || a.length - b.length;
}
