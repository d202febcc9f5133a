/** A join token comes from a file or the environment, and appears in no message. */
import { expect, test } from 'vitest';
import { openTokenSource } from '../../../../src/adapters/node-auth/keyring.js';
import { formatJoinToken } from '../../../../src/replication/codec/index.js';
import { isLocalNode, loadSettings, nodeSettingsSchema } from '../../../../src/foundation/settings/index.js';
import { foundingToken } from '../../../support/handshakes.js';

const TOKEN = foundingToken('a', 1);
const TEXT = formatJoinToken(TOKEN);
const clock = { monoMs: () => 0, wallMs: () => 0 };

test('the variable is read, and removed from the environment', () => {
  const environment = { QUORATE_JOIN_TOKEN: `${TEXT}\n` };
  expect(openTokenSource('', environment, clock)?.()).toEqual(TOKEN);
  expect(openTokenSource('', environment, clock)).toBeNull();
});

test('the error for an invalid token names its source but not its value', () => {
  expect(openTokenSource('', { QUORATE_JOIN_TOKEN: TEXT.slice(1) }, clock)?.()).toBe(
    "QUORATE_JOIN_TOKEN doesn't contain a join token",
  );
  expect(openTokenSource('package.json', {}, clock)?.()).toBe(
    "the file package.json doesn't contain a join token",
  );
  expect(openTokenSource('nowhere', {}, clock)?.()).toBe(
    "can't read the join token in nowhere (file not found)",
  );
});

test.for(['joinTokenFile', 'join'] as const)(
  'a token as the value of %s is rejected, and not shown',
  (name) => {
    const read = JSON.stringify(
      loadSettings({ flags: new Map([[name, TEXT]]), environment: {}, file: null, stored: null }),
    );
    expect(read).toContain('the value contains a join token');
    expect(read).not.toContain(TEXT);
  },
);

test('only a node that listens and advertises on loopback needs no token', () => {
  const all = [
    {},
    { advertiseHost: '::1' },
    { advertiseHost: 'n1' },
    { peer: '0.0.0.0:1' },
    { grpc: '10.0.0.1:1' },
  ];
  expect(all.map((given) => isLocalNode(nodeSettingsSchema.parse(given)))).toEqual([
    true,
    true,
    false,
    false,
    false,
  ]);
});
