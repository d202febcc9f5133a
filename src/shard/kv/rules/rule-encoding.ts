/**
 * Prefix rules in the form that a shard receives, and their encoding in the log and in snapshots.
 *
 *   u64 version | u16 count | (u16 length + prefix | u64 bytesMax | u64 ttlMs | u8 eviction | [u64 diskBytesMax])…
 *
 * Prefixes are in ascending order. The highest bit of `eviction` means that `diskBytesMax` is present, and the next two
 * bits are the rule's `redeliver` and `ordered` options.
 */
import {
  copyBytes,
  ShortBytesError,
  type ByteReader,
  type ByteWriter,
} from '../../../foundation/base/index.js';
import { putKey } from '../../protocol/index.js';

/**
 * A rule's eviction policies. The array index is stored on disk. `inherited` uses the policy of the rule with the next
 * shorter matching prefix, or else the cluster's policy.
 */
const EVICTIONS = ['inherited', 'never', 'lru', 'lfu', 'volatile-lru'] as const;
export type RuleEviction = (typeof EVICTIONS)[number];

const HAS_DISK = 0x80;
const REDELIVERS = 0x40;
const IS_ORDERED = 0x20;

/** Each rule is stored as a cluster setting, and the meta group holds at most this many settings. */
const RULES_MAX = 256;
/** Keeps every expiry a safe integer. */
const TTL_MS_MAX = 2 ** 42;

export interface RuleOptions {
  readonly prefix: Uint8Array;
  /** How much memory the prefix's items may use in all shards together. 0 means no limit. */
  readonly bytesMax: number;
  /** The limit for the prefix's items on disk. If 0 or absent, the rule has no cold tier of its own. */
  readonly diskBytesMax?: number;
  /** The maximum TTL. 0 means no limit. */
  readonly ttlMs: number;
  readonly eviction: RuleEviction;
  /**
   * Whether to requeue popped elements if the node that popped them dies before it confirms their delivery. A rule
   * inherits this from rules with shorter matching prefixes. Default: false.
   */
  readonly redeliver?: boolean;
  /** Whether the prefix's keys are indexed for range scans. Default: false. */
  readonly ordered?: boolean;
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
        (rule.redeliver ? REDELIVERS : 0) |
        (rule.ordered ? IS_ORDERED : 0),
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
    const eviction = EVICTIONS[kind & ~(HAS_DISK | REDELIVERS | IS_ORDERED)];
    if (eviction === undefined || ttlMs > TTL_MS_MAX) throw new ShortBytesError('options of a rule');
    const rule = {
      prefix,
      bytesMax,
      ttlMs,
      eviction,
      ...((kind & REDELIVERS) !== 0 && { redeliver: true }),
      ...((kind & IS_ORDERED) !== 0 && { ordered: true }),
      ...(kind >= HAS_DISK && { diskBytesMax: reader.u64() }),
    };
    if (i > 0 && byPrefix(rules[i - 1] as RuleOptions, rule) >= 0)
      throw new ShortBytesError('order of rules');
    rules.push(rule);
  }
  return { version, rules };
}

/**
 * Returns 0 if the key `bytes[start, end)` starts with the prefix, a negative number if the prefix sorts before the
 * key, and a positive number otherwise.
 */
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
