/**
 * Parses arguments of commands. Each function returns the value, or throws an error that says what was
 * expected.
 */
import { InvalidArgumentError } from 'commander';

import { isAddress } from '../../base/addresses/index.js';

const MS_PER: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** A whole number from `min` to `max`. */
export function countBetween(min: number, max: number): (text: string) => number {
  return (text) => {
    const value = /^\d+$/.test(text) ? Number(text) : NaN;
    if (!(value >= min && value <= max)) {
      throw new InvalidArgumentError(`Expected a whole number from ${min} to ${max}.`);
    }
    return value;
  };
}

/** Number of a node, a replica or a plan. Whether it exists, the cluster knows. */
export const idNumber = countBetween(1, 0xffff_ffff);

/** `500ms`, `30s`, `2m`, `1h`, `30d`; a bare number means seconds. */
export function durationMs(text: string): number {
  const match = /^(\d{1,9})(ms|s|m|h|d)?$/.exec(text);
  if (!match) throw new InvalidArgumentError('Expected a duration such as 500ms, 30s or 2m.');
  return Number(match[1]) * (MS_PER[match[2] ?? 's'] ?? 1);
}

/** One address, or several with commas between them. */
export function endpoints(text: string): string[] {
  const addresses = text.split(',');
  const isEndpoint = (address: string): boolean => isAddress(address) && !address.endsWith(':0');
  if (addresses.every(isEndpoint)) return addresses;
  throw new InvalidArgumentError('Expected HOST:PORT, for example 127.0.0.1:7600, or several: A,B.');
}
