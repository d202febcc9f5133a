/** A node remembers who requested deletions: which requests count in both APIs, and for how long. */
import { expect, it } from 'vitest';

import { ACTIONS, type AccessControl, type Login } from '../../../../src/server/access/index.js';
import { RECENT_DELETIONS_MAX, RecentDeletions } from '../../../../src/server/access/recent-deletions.js';
import { OPEN_DEFAULT_USER } from '../../../../src/server/access/user-table.js';
import { UNARY_REQUESTS } from '../../../../src/foundation/cache-codec/index.js';
import { permissionFor } from '../../../../src/server/admin/access/call-permissions.js';
import { GrpcHarness, utf8 } from '../api/grpc/grpc-harness.js';
import { multibulk, RespHarness } from '../api/resp/resp-harness.js';

const commandsFor = ({ deletions }: AccessControl, key: string): string[] =>
  deletions.find(utf8(key), 0).map(({ command, protocol }) => `${protocol} ${command}`);

it('keeps the last request of each sender, newest first, until others push it out', () => {
  const deletions = new RecentDeletions();
  const add = (name: string, key: string, nowMs: number): void => {
    const login = { principal: { name }, client: { address: 'h:1', protocol: 'resp' } } as Login;
    deletions.addKey(login, 'del', utf8(`(${key})`), 1, key.length + 1, nowMs);
  };
  const senders = (): string[] => deletions.find(utf8('a'), 10).map(({ user, ageMs }) => `${user} ${ageMs}`);
  add('ann', 'a', 1);
  add('bob', 'a', 2);
  add('ann', 'a', 3);
  for (let i = 2; i < RECENT_DELETIONS_MAX; i++) add('eve', 'b', 4);
  expect(senders()).toEqual(['ann 7', 'bob 8']);
  add('eve', 'b', 4);
  expect(senders()).toEqual(['ann 7']);
});

it.each([
  [
    ['DEL b a', 'GETDEL a', 'DELEX a', 'RENAME a {a}b'],
    ['rename', 'delex', 'getdel', 'del'],
  ],
  [
    ['MULTI', 'UNLINK a', 'EXEC', 'FLUSHDB'],
    ['unlink', 'flushdb'],
  ],
  [['SET a 1', 'GET a', 'DEL b', 'RENAME {a}b a'], []],
  [['SELECT 1', 'DEL a', 'FLUSHDB', 'FLUSHALL'], ['flushall']],
  [['ACL SETUSER default resetkeys ~b', 'DEL a', 'FLUSHALL'], []],
])('of the Redis commands %j these count for the key a: %j', (commands, expected) => {
  const server = new RespHarness();
  const client = server.connect();
  for (const command of commands) server.askAndWait(client, multibulk(...command.split(' ')));
  expect(commandsFor(server.access, 'a')).toEqual(expected.map((command) => `resp ${command}`));
});

it('a gRPC delete counts, unless it is rejected', () => {
  const harness = new GrpcHarness();
  harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules: ['+@all', '~own'] }], roles: [] });
  for (const key of ['own', 'other'])
    harness.call('Delete', UNARY_REQUESTS.Delete.encode({ key: utf8(key) }));
  expect(['own', 'other'].map((key) => commandsFor(harness.access, key))).toEqual([['grpc del'], []]);
});

it('listing them needs its own permission', () => {
  expect(permissionFor('traceKey', { key: utf8('a'), shard: 1 })?.action).toBe(ACTIONS.traceKey);
});
