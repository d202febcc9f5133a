/** Single lookups, against a DNS server on loopback and with given contents of the system's files. */
import dns from 'node:dns';
import { setMaxListeners } from 'node:events';
import { afterEach, beforeEach, describe, expect, it, vi, type MockInstance } from 'vitest';
import { lookUp, type Answer } from '../../../../src/adapters/dns/look-up.js';
import { optionsOf, queryNamesOf } from '../../../../src/adapters/dns/rules.js';
import type { ResolverFiles } from '../../../../src/adapters/platform/resolver-files.js';
import { DnsServer, type DnsRecord } from '../../../support/processes/dns-server.js';

const NO_FILES: ResolverFiles = {
  hosts: '',
  resolvConf: '',
  nsswitchConf: '',
  hostName: 'a',
  environment: {},
};
const KUBERNETES = 'search shop.svc.cluster.local svc.cluster.local\nnameserver 10.0.0.10\noptions ndots:5\n';
const DESKTOP = 'passwd: files\nhosts: files mdns4_minimal [NOTFOUND=return] dns # comment\n';
const POLL = { timeout: 20_000 };
const { Resolver } = dns.promises;

let servers: [DnsServer, DnsServer];
let server: DnsServer;
let system: MockInstance;
let abort: AbortController;

beforeEach(async () => {
  servers = [await DnsServer.start(), await DnsServer.start()];
  [server] = servers;
  abort = new AbortController();
  setMaxListeners(0, abort.signal);
  system = vi.spyOn(dns.promises, 'lookup').mockResolvedValue([{ address: '10.9.9.9', family: 4 }] as never);
  useServers(server);
});

afterEach(() => {
  abort.abort();
  vi.useRealTimers();
  vi.restoreAllMocks();
  dns.promises.Resolver = Resolver;
  for (const each of servers) each.close();
});

function useServers(...used: DnsServer[]): void {
  dns.promises.Resolver = class extends Resolver {
    constructor(options?: dns.ResolverOptions) {
      super(options);
      this.setServers(used.map(({ address }) => address));
    }
  };
}

function ask(host: string, files: Partial<ResolverFiles> = {}): Promise<Answer> {
  return lookUp(host, abort.signal, { ...NO_FILES, ...files });
}

describe('the names that DNS is asked for', () => {
  it.for<[string, Partial<ResolverFiles>, string]>([
    ['db', {}, 'db'],
    ['db.x', { resolvConf: KUBERNETES }, 'db.x.shop.svc.cluster.local db.x.svc.cluster.local db.x'],
    ['db.x.', { resolvConf: KUBERNETES }, 'db.x.'],
    ['db', { resolvConf: 'search corp.example\noptions edns0 ndots:0' }, 'db db.corp.example'],
    ['db.x', { resolvConf: 'search a\r\ndomain b.\r\n; search c' }, 'db.x db.x.b'],
    ['db', { resolvConf: 'search .', hostName: 'a.corp' }, 'db'],
    ['db', { resolvConf: 'search a . b' }, 'db.a db db.b'],
    ['db', { resolvConf: 'domain a b' }, 'db.a db'],
    ['db', { resolvConf: 'search a\nsearch \n  search b' }, 'db.a db'],
    ['db', { resolvConf: 'search a\noptions no-tld-query' }, 'db.a'],
    ['db', { resolvConf: 'options no-tld-query' }, 'db'],
    ['db', { hostName: 'a.corp.example' }, 'db.corp.example db'],
    [
      'db',
      { resolvConf: KUBERNETES, environment: { LOCALDOMAIN: 'x y', RES_OPTIONS: 'ndots:0' } },
      'db db.x db.y',
    ],
  ])('%s with %j', ([host, files, names]) => {
    expect(queryNamesOf(host, { ...NO_FILES, ...files }).join(' ')).toBe(names);
  });
});

it('reads the options, with their defaults and limits', () => {
  expect(optionsOf(NO_FILES)).toMatchObject({ ndots: 1, timeoutMs: 5000, attempts: 2, rotates: false });
  const resolvConf = 'options\ttimeout:99 attempts:1\r\noptions ndots:20 rotate # no-aaaa\n';
  expect(optionsOf({ ...NO_FILES, resolvConf, environment: { RES_OPTIONS: 'attempts:9' } })).toMatchObject({
    ndots: 15,
    timeoutMs: 30_000,
    attempts: 5,
    rotates: true,
    asksForIpv6: true,
  });
});

it.for<[string, DnsRecord | null, Answer]>([
  ['hosts: files dns', { ipv4: '10.0.0.2' }, ['10.0.0.1']],
  ['hosts: dns files', { ipv4: '10.0.0.2' }, ['10.0.0.2']],
  ['hosts: files\nhosts:dns\r\n', { ipv4: '10.0.0.2' }, ['10.0.0.2']],
  ['hosts: dns files', null, ['10.0.0.1']],
  ['hosts: dns # files', null, 'not_found'],
  ['hosts: dns [!UNAVAIL=return] files', null, 'not_found'],
  ['hosts: dns [!UNAVAIL=return] files', 'failed', ['10.0.0.1']],
  ['hosts: dns [ notfound=continue unavail = Return ] files', 'failed', 'failed'],
  ['hosts: mymachines resolve [!UNAVAIL=return] files dns', { ipv4: '10.0.0.2' }, ['10.0.0.1']],
])('follows %j for a listed name, if DNS has %j', async ([nsswitchConf, record, answer]) => {
  if (record !== null) server.records.set('db', record);
  expect(await ask('db', { hosts: '10.0.0.1 db', nsswitchConf })).toEqual(answer);
});

it('answers from the hosts file, and for localhost, without DNS', async () => {
  const hosts = 'fd00::1 db\n10.0.0.1\tother DB # cache\n# 10.0.0.2 db\n10.0.0.3 db2\n';
  expect(await ask('Db.', { hosts })).toEqual(['10.0.0.1', 'fd00::1']);
  expect(await ask('localhost', { hosts: '127.0.0.1 localhost' })).toEqual(['127.0.0.1']);
  expect(await ask('db.x.', { hosts: '10.0.0.1 old; db.x.' })).toEqual(['10.0.0.1']);
  expect(await ask('a.localhost')).toEqual(['127.0.0.1', '::1']);
  expect(server.asked).toEqual([]);
  expect(await ask('cache', { hosts })).toBe('not_found');
});

it('takes the first search domain that has the name, with both address families', async () => {
  server.records.set('db.shop.svc.cluster.local', 'failed');
  server.records.set('db.svc.cluster.local', { ipv4: '10.0.0.1', ipv6: 'fd00:0:0:0:0:0:0:1' });
  server.records.set('db', { ipv4: '10.0.0.2' });
  server.records.set('six', { ipv6: 'fd00:0:0:0:0:0:0:6' });
  expect(await ask('db', { resolvConf: KUBERNETES })).toEqual(['10.0.0.1', 'fd00::1']);
  expect(await ask('six', { resolvConf: KUBERNETES })).toEqual(['fd00::6']);
});

it("doesn't report a name as missing if a server has failed", async () => {
  server.records.set('db.svc.cluster.local', 'failed');
  expect(await ask('db', { resolvConf: KUBERNETES })).toBe('failed');
  expect(await ask('not a name')).toBe('not_found');
});

it('resolves a name while many others get no answer, and uses no thread for any of them', async () => {
  const silent = Array.from({ length: 16 }, (_, i) => `dead${i}`);
  for (const name of silent) server.records.set(name, 'silent');
  server.records.set('db', { ipv4: '10.0.0.1', ipv6: 'silent' });
  const pending = silent.map((name) => ask(name, { nsswitchConf: DESKTOP }));
  expect(await Promise.race([...pending, ask('db')])).toEqual(['10.0.0.1']);
  abort.abort();
  expect(new Set(await Promise.all(pending))).toEqual(new Set(['no_answer']));
  expect(system).not.toHaveBeenCalled();
});

it('goes on to the next search domain on a network that drops queries for IPv6 addresses', async () => {
  server.dropsIpv6 = true;
  server.records.set('db.svc.cluster.local', { ipv4: '10.0.0.1' });
  expect(await ask('db', { resolvConf: KUBERNETES })).toEqual(['10.0.0.1']);
});

it.for([
  ['ipv4', ['10.0.0.1', 'fd00::1']],
  ['ipv6', ['fd00::1']],
] as const)('asks again for a lost %s answer that may be the only usable one', async ([lost, addresses]) => {
  const record = { ipv6: 'fd00:0:0:0:0:0:0:1', ...(lost === 'ipv4' && { ipv4: '10.0.0.1' }) };
  server.records.set('db', { ...record, [lost]: 'silent' });
  const answer = ask('db');
  await expect.poll(() => server.droppedCount, POLL).toBeGreaterThan(0);
  server.records.set('db', record);
  expect(await answer).toEqual(addresses);
});

it('accepts a late answer to a query that it has already sent again', async () => {
  server.records.set('db', { ipv4: '10.0.0.1' });
  server.held = [];
  const answer = ask('db');
  await expect.poll(() => server.held?.length, POLL).toBeGreaterThanOrEqual(4);
  for (const send of server.held.slice(0, -2)) send();
  expect(await answer).toEqual(['10.0.0.1']);
});

it('asks for all search domains at once if the server is slow, and still prefers the first', async () => {
  server.records.set('db.svc.cluster.local', { ipv4: '10.0.0.1' });
  server.records.set('db', { ipv4: '10.0.0.2' });
  const held: (() => void)[] = (server.held = []);
  const answer = ask('db', { resolvConf: KUBERNETES });
  await expect.poll(() => server.asked, POLL).toContain('db');
  server.held = null;
  for (const send of held.reverse()) send();
  expect(await answer).toEqual(['10.0.0.1']);
});

it('asks the second server if the first is silent', async () => {
  useServers(...servers);
  servers[0].records.set('db', 'silent');
  servers[1].records.set('db', { ipv4: '10.0.0.1' });
  expect(await ask('db')).toEqual(['10.0.0.1']);
});

it.for(['failed', 'refused', 'unsupported'] as const)(
  'asks the second server at once if the first replies "%s", also with the option rotate',
  async (record) => {
    useServers(...servers);
    servers[0].records.set('db', record);
    servers[1].records.set('db', { ipv4: '10.0.0.1' });
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval'] });
    for (const resolvConf of ['', 'options rotate', 'options rotate'])
      expect(await ask('db', { resolvConf })).toEqual(['10.0.0.1']);
    expect(servers.map(({ asked }) => asked.length)).toEqual([2, 3]);
  },
);

it('fails once each server has failed in each attempt, but believes the first that misses the name', async () => {
  useServers(...servers);
  for (const { records } of servers) records.set('db', 'refused');
  expect(await ask('db', { resolvConf: 'options attempts:3' })).toBe('failed');
  servers[1].records.set('other', { ipv4: '10.0.0.1' });
  expect(await ask('other')).toBe('not_found');
  expect(servers.map(({ asked }) => asked.join())).toEqual(['db,db,db,other', 'db,db,db']);
});

it('waits for as long as the option timeout allows', async () => {
  server.records.set('db', { ipv4: '10.0.0.1' });
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  const answers = [1, 6].map((seconds) => ask('db', { resolvConf: `options timeout:${seconds}` }));
  vi.advanceTimersByTime(11_000);
  expect(await Promise.all(answers)).toEqual(['no_answer', ['10.0.0.1']]);
});

it('asks for no IPv6 address with the option no-aaaa', async () => {
  server.records.set('db', { ipv4: '10.0.0.1', ipv6: 'fd00:0:0:0:0:0:0:1' });
  expect(await ask('db', { resolvConf: 'options no-aaaa' })).toEqual(['10.0.0.1']);
});

it('tries the search domains if the name itself comes first and gets no answer', async () => {
  server.records.set('db.prod', 'silent');
  server.records.set('db.prod.corp', { ipv4: '10.0.0.1' });
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  const answer = ask('db.prod', { resolvConf: 'search corp' });
  vi.advanceTimersByTime(10_000);
  expect(await answer).toEqual(['10.0.0.1']);
});

it('tries only the name itself after a search domain that is silent', async () => {
  server.records.set('db.shop.svc.cluster.local', 'silent');
  server.records.set('db.svc.cluster.local', { ipv4: '10.0.0.1' });
  server.records.set('db', { ipv4: '10.0.0.2' });
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  const answer = ask('db', { resolvConf: KUBERNETES });
  vi.advanceTimersByTime(10_000);
  expect(await answer).toEqual(['10.0.0.2']);
});

describe("the system's resolver", () => {
  it('is asked only if it has other sources, and DNS lacks the name', async () => {
    server.records.set('db', { ipv4: '10.0.0.1' });
    expect(await ask('printer.local', { nsswitchConf: 'hosts: files dns' })).toBe('not_found');
    expect(await ask('db', { nsswitchConf: DESKTOP })).toEqual(['10.0.0.1']);
    expect(system).not.toHaveBeenCalled();
    expect(await ask('printer.local', { nsswitchConf: DESKTOP })).toEqual(['10.9.9.9']);
    expect(await ask('db', { nsswitchConf: 'hosts: files' })).toBe('not_found');
  });

  it("can't turn a failure of DNS into a missing name, whose addresses would be forgotten", async () => {
    server.records.set('db', 'failed');
    system.mockRejectedValue(Object.assign(new Error('unknown'), { code: 'ENOTFOUND' }));
    expect(await ask('db', { nsswitchConf: 'hosts: files dns myhostname' })).toBe('failed');
  });

  it('is asked after a failure if only it can reach a link-local server', async () => {
    server.records.set('db', 'failed');
    const resolvConf = 'nameserver 10.0.0.10\nnameserver fe80::1%eth0';
    expect([await ask('db', { resolvConf }), await ask('other', { resolvConf })]).toEqual([
      ['10.9.9.9'],
      'not_found',
    ]);
  });

  it('gets one name at a time', async () => {
    const waiting: (() => void)[] = [];
    system.mockImplementation(() => new Promise((resolve) => waiting.push(() => resolve([]))));
    const answers = ['a', 'b'].map((host) => ask(host, { nsswitchConf: 'hosts: ldap' }));
    for (const count of [1, 2]) {
      await expect.poll(() => waiting.length, POLL).toBe(count);
      waiting.at(-1)?.();
    }
    expect(await Promise.all(answers)).toEqual(['not_found', 'not_found']);
  });

  it('resolves every name on macOS and Windows', async () => {
    expect(await lookUp('db', abort.signal, null)).toEqual(['10.9.9.9']);
    system.mockRejectedValue(Object.assign(new Error('try again'), { code: 'EAI_AGAIN' }));
    expect(await lookUp('db', abort.signal, null)).toBe('failed');
  });
});
