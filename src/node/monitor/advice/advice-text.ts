/** Shares, sizes, times and prefixes as advice names them. Sizes and times are rounded, and have the form that commands take. */
import { decodeUtf8 } from '../../../base/index.js';
import {
  describeByteSize,
  describeDurationMs,
  describeRule,
  type PrefixRule,
} from '../../../settings/index.js';

const BYTE_UNITS = [1024 ** 4, 1024 ** 3, 1024 ** 2, 1024, 1];
const TIME_UNITS_MS = [86_400_000, 3_600_000, 60_000, 1000, 1];

/** Estimates may exceed the whole. */
export function percent(part: number, whole: number): string {
  return `${Math.round(100 * Math.min(1, whole === 0 ? 0 : part / whole))} %`;
}

/** Rounded up, to the largest unit of which there are at least four. */
export function sizeText(bytes: number): string {
  const unit = BYTE_UNITS.find((size) => bytes >= 4 * size) ?? 1;
  const text = describeByteSize(Math.ceil(bytes / unit) * unit);
  return /\d$/.test(text) ? `${text}b` : text;
}

export function timeText(ms: number): string {
  const unit = TIME_UNITS_MS.find((size) => ms >= 2 * size) ?? 1;
  return describeDurationMs(Math.max(1, Math.round(ms / unit)) * unit);
}

/** `user:*`. Any client may have chosen the bytes, so none of them may control a terminal. */
export function patternOf(prefix: Uint8Array): string {
  return `${decodeUtf8(prefix).replace(/[\p{C}\p{Zl}\p{Zp}\ufffd]/gu, '?')}*`;
}

export function ruleCommand(rule: PrefixRule): string {
  return `quorate rules set '${rule.pattern}' ${describeRule(rule).replace(/(\S+)=/g, '--$1 ')}`;
}
