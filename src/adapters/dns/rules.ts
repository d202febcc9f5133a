/** What hosts(5), resolv.conf(5) and nsswitch.conf(5) say about a host name. */
import { isIP } from 'node:net';
import type { ResolverFiles } from '../platform/resolver-files.js';

/** The options that have a number, with its default and range. */
const NUMBERS = {
  ndots: { usual: 1, min: 0, max: 15 },
  timeout: { usual: 5, min: 1, max: 30 },
  attempts: { usual: 2, min: 1, max: 5 },
} as const;

export interface ResolverOptions {
  readonly ndots: number;
  /** How long one server may take. */
  readonly timeoutMs: number;
  /** How often each server is asked. */
  readonly attempts: number;
  readonly rotates: boolean;
  readonly asksForIpv6: boolean;
  /** Whether a name without dots is also asked for as it is. */
  readonly asksForTopLevel: boolean;
}

export interface Source {
  /** Such as `files`, `dns` or `mdns4_minimal`. */
  readonly name: string;
  /** Whether the lookup ends here if the source doesn't have the name, or can't be asked. */
  readonly returnsOn: Readonly<Record<'notfound' | 'unavail', boolean>>;
}

/** The name `localhost` and its subdomains always have addresses, and are never sent to DNS (RFC 6761). */
export function isLocalhost(host: string): boolean {
  return /(^|\.)localhost\.?$/i.test(host);
}

/** The addresses of `host` in the hosts file, with IPv4 first. */
export function listedAddressesOf(host: string, { hosts }: ResolverFiles): string[] {
  const given = host.toLowerCase();
  const name = given.replace(/\.$/, '');
  const text = hosts.toLowerCase();
  // Some hosts files are block lists with many thousands of lines, so only the lines with the name are parsed.
  const lines = text.includes(name) ? text.split('\n').filter((line) => line.includes(name)) : [];
  const listed = lines
    .map((line) => wordsOf(line.replace(/#.*/, '')))
    .filter(([, ...names]) => names.includes(name) || names.includes(given))
    .flatMap(([address = '']) => (isIP(address) === 0 ? [] : [address]));
  return [...new Set(listed)].sort((a, b) => isIP(a) - isIP(b));
}

export function optionsOf(files: ResolverFiles): ResolverOptions {
  const words = [
    ...directivesOf(files).flatMap(([keyword, ...values]) => (keyword === 'options' ? values : [])),
    ...wordsOf(files.environment['RES_OPTIONS'] ?? ''),
  ];
  const numberOf = (option: keyof typeof NUMBERS): number => {
    const { usual, min, max } = NUMBERS[option];
    const given = words.flatMap((word) => new RegExp(`^${option}:(\\d+)`).exec(word)?.[1] ?? []);
    return Math.min(max, Math.max(min, Number(given.at(-1) ?? usual)));
  };
  return {
    ndots: numberOf('ndots'),
    timeoutMs: numberOf('timeout') * 1000,
    attempts: numberOf('attempts'),
    rotates: words.includes('rotate'),
    asksForIpv6: !words.includes('no-aaaa'),
    asksForTopLevel: !words.includes('no-tld-query'),
  };
}

/** The names to ask DNS for, in order. */
export function queryNamesOf(host: string, files: ResolverFiles): string[] {
  if (host.endsWith('.')) return [host];
  const { ndots, asksForTopLevel } = optionsOf(files);
  const searched = searchDomainsOf(files)
    .map((domain) => domain.replace(/^\.|\.$/g, ''))
    .map((domain) => (domain === '' ? host : `${host}.${domain}`));
  const dots = host.split('.').length - 1;
  const isFirst = dots >= ndots;
  const isLast = dots > 0 || asksForTopLevel || searched.length === 0;
  return [...new Set([...(isFirst ? [host] : []), ...searched, ...(isLast ? [host] : [])])];
}

/** Whether a name server's address includes an interface, as in `fe80::1%eth0`. */
export function hasScopedServer(files: ResolverFiles): boolean {
  return directivesOf(files).some(
    ([keyword, address = '']) => keyword === 'nameserver' && address.includes('%'),
  );
}

function searchDomainsOf(files: ResolverFiles): string[] {
  const override = files.environment['LOCALDOMAIN'];
  if (override !== undefined) return wordsOf(override);
  const [keyword, ...domains] =
    directivesOf(files).findLast(([first]) => first === 'search' || first === 'domain') ?? [];
  if (keyword === undefined) return wordsOf(files.hostName.split('.').slice(1).join('.'));
  return keyword === 'domain' ? domains.slice(0, 1) : domains;
}

/** The words of each line in resolv.conf that starts with a keyword and has a value. */
function directivesOf({ resolvConf }: ResolverFiles): string[][] {
  return (resolvConf.match(/^\w[^#;\n]*/gm) ?? []).map(wordsOf).filter((words) => words.length > 1);
}

/** Where the system looks for host names, in order. */
export function sourcesOf({ nsswitchConf }: ResolverFiles): Source[] {
  const line = [...nsswitchConf.matchAll(/^[ \t]*hosts[ \t]*:([^#\n]*)/gm)].at(-1)?.[1] ?? 'files dns';
  return [...line.matchAll(/([^\s[\]]+)\s*(?:\[([^\]]*)\])?/g)].map(([, name = '', actions = '']) => ({
    name,
    returnsOn: { notfound: returnsOn('notfound', actions), unavail: returnsOn('unavail', actions) },
  }));
}

/** `actions` is text such as `!UNAVAIL=return`. The last item that covers the status counts. */
function returnsOn(status: string, actions: string): boolean {
  const items = [...actions.toLowerCase().matchAll(/(!?)(\w+)\s*=\s*(\w+)/g)];
  return items.findLast(([, not, named]) => (named === status) === (not === ''))?.[3] === 'return';
}

function wordsOf(text: string): string[] {
  return text.match(/\S+/g) ?? [];
}
