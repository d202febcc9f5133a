/** Reads the cluster's settings about access: the allow lists of listeners, and the rules of the audit trail. */
import type { Network } from '../ports/index.js';
import * as z from 'zod';

/** Which commands on data the audit trail records. */
export interface AuditRule {
  /** Empty: all keys. */
  readonly prefix: string;
  /** Empty: all users. */
  readonly user: string;
  readonly oneIn: number;
}

/** `ADDRESS[/BITS][@PORT]`, with commas between several. Null if the text is none. */
export function parseNetworks(text: string): Network[] | null {
  return allOrNull(text.split(',').map(parseNetwork));
}

function parseNetwork(text: string): Network | null {
  const [, address = '', given, port = '0'] =
    /^([^/@]+)(?:\/(\d{1,3}))?(?:@(\d{1,5}))?$/.exec(text.trim()) ?? [];
  const isV6 = address.includes(':');
  const bitsMax = isV6 ? 128 : 32;
  const bits = Number(given ?? bitsMax);
  const isAddress = (isV6 ? z.regexes.ipv6 : z.regexes.ipv4).test(address);
  return isAddress && bits <= bitsMax && Number(port) <= 65_535
    ? { address, bits, port: Number(port) }
    : null;
}

/** `prefix=P,user=U,oneIn=N`, of which any part is enough, with blanks between several rules. Null if the text is none. */
export function parseAuditRules(text: string): AuditRule[] | null {
  return allOrNull(text.trim().split(/ +/).map(parseAuditRule));
}

function parseAuditRule(text: string): AuditRule | null {
  const rule = { prefix: '', user: '', oneIn: 1 };
  for (const part of text.split(',')) {
    const [, name, value = ''] = /^(\w+)=(.+)$/.exec(part) ?? [];
    if (name === 'prefix') rule.prefix = value.replace(/\*$/, '');
    else if (name === 'user') rule.user = value;
    else if (name === 'oneIn' && /^[1-9]\d{0,8}$/.test(value)) rule.oneIn = Number(value);
    else return null;
  }
  return rule;
}

function allOrNull<T>(items: readonly (T | null)[]): T[] | null {
  return items.includes(null) ? null : (items as T[]);
}
