/** The bytes of users in the meta group, and the hash of a password, pinned in test/golden/users-v1.json. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { passwordHasher } from '../../../../src/adapters/index.js';
import { USER_TABLE, type User } from '../../../../src/server/access/index.js';
import { encodeUtf8 } from '../../../../src/foundation/base/index.js';
import {
  applyMetaCommand,
  decodeMetaState,
  EMPTY_META,
  encodeMetaState,
  encodeStoreUsers,
} from '../../../../src/cluster/meta/index.js';

const golden = JSON.parse(
  readFileSync(new URL('../../../golden/users-v1.json', import.meta.url), 'utf8'),
) as Record<string, string>;

const USER: User = {
  name: 'shop',
  isEnabled: true,
  acceptsAnyPassword: true,
  salt: '0123',
  cost: 15,
  passwordHashes: ['ab'],
  tokens: [{ name: 'web', hash: 'cd', expiresMs: 1_800_000_000_000 }],
  subjects: ['CN=shop'],
  rules: ['+get', '~a:*'],
  selectors: ['+set ~b'],
  roles: ['news'],
  connectionsMax: 1,
  requestsPerSecondMax: 2,
  bytesPerSecondMax: 3,
};
const TABLE = { users: [USER], roles: [{ name: 'news', rules: ['+subscribe', '&news'] }] };
const COMMAND = encodeStoreUsers({ version: 0, table: USER_TABLE.encode(TABLE) });
const BEFORE = { ...EMPTY_META, clusterId: 'c', clusterVersion: 7 };

it('this build writes the pinned bytes', async () => {
  const digest = passwordHasher.sha256(encodeUtf8('secret'));
  const written = {
    'store users command': COMMAND.toHex(),
    'state with users': encodeMetaState(applyMetaCommand(BEFORE, COMMAND).state).toHex(),
    'password hash': await new Promise((resolve) =>
      passwordHasher.scrypt(digest, USER.salt, USER.cost, resolve),
    ),
  };
  expect(written).toEqual(golden);
});

it('the bytes are readable', () => {
  const { users } = decodeMetaState(Uint8Array.from(Buffer.from(golden['state with users'] ?? '', 'hex')));
  expect(users && USER_TABLE.decode(users.table)).toEqual(TABLE);
});

it('a user table does not overwrite a version that it has not seen', () => {
  expect(applyMetaCommand(applyMetaCommand(BEFORE, COMMAND).state, COMMAND).code).toBe('STALE_MAP');
});
