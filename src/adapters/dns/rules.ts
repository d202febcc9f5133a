/** What hosts(5), resolv.conf(5) and nsswitch.conf(5) say about a host name. */
import { isIP } from 'node:net';
import type { ResolverFiles } from '../platform/resolver-files.js';

const NDOTS_DEFAULT = 1;
const NDOTS_MAX = 15;

/** The addresses that `host` has without DNS. The name `localhost` and its subdomains always have some (RFC 6761). */
export function localAddressesOf(host: string, { hosts }: ResolverFiles): string[] {
  const name = host.toLowerCase().replace(/\.$/, '');
  const text = hosts.toLowerCase();
  // Some hosts files are block lists with many thousands of lines, so only the lines with the name are parsed.
  const lines = text.includes(name) ? text.split('\n').filter((line) => line.includes(name)) : [];
  const listed = lines
    .map(wordsOf)
    .flatMap(([address = '', ...names]) => (isIP(address) !== 0 && names.includes(name) ? [address] : []));
  if (listed.length === 0 && /(^|\.)localhost$/.test(name)) return ['127.0.0.1', '::1'];
  return [...new Set(listed)].sort((a, b) => isIP(a) - isIP(b));
}

/** The names to ask DNS for, in order. One of them is `host` itself. */
export function queryNamesOf(host: string, { resolvConf, hostName, environment }: ResolverFiles): string[] {
  if (host.endsWith('.')) return [host];
  const lines = resolvConf.split('\n').map(wordsOf);
  const domains = environment['LOCALDOMAIN']?.split(/\s+/) ??
    lines.findLast(([keyword]) => keyword === 'search' || keyword === 'domain')?.slice(1) ?? [
      hostName.split('.').slice(1).join('.'),
    ];
  const options = [
    ...lines.filter(([keyword]) => keyword === 'options').flat(),
    ...wordsOf(environment['RES_OPTIONS'] ?? ''),
  ];
  const ndots = options.findLast((option) => /^ndots:\d+$/.test(option))?.slice('ndots:'.length);
  const searched = domains
    .map((domain) => domain.replace(/^\.|\.$/g, ''))
    .filter((domain) => domain !== '')
    .map((domain) => `${host}.${domain}`);
  const dots = host.split('.').length - 1;
  return dots >= Math.min(NDOTS_MAX, Number(ndots ?? NDOTS_DEFAULT))
    ? [host, ...searched]
    : [...searched, host];
}

/** Where the system looks for host names, such as `files`, `dns` or `mdns4_minimal`. */
export function sourcesOf({ nsswitchConf }: ResolverFiles): string[] {
  const line = /^\s*hosts\s*:(.*)$/m.exec(nsswitchConf)?.[1] ?? 'files dns';
  return wordsOf(line.replaceAll(/\[.*?\]/g, ' '));
}

function wordsOf(line: string): string[] {
  return line.replace(/[#;].*/, '').match(/\S+/g) ?? [];
}
