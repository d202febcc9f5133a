/** Which control calls are audited as changes, and what is recorded. */
import { expect, it } from 'vitest';
import { describeCall, permissionFor } from '../../../../src/server/admin/access/call-permissions.js';

it.each([
  ['set', 'readOnly.history', 'off', true],
  ['reset', 'readOnly.history', '', true],
  ['set', 'readOnly.history', 'cluster 1.7', false],
  ['set', 'readOnly.problems', 'off', false],
] as const)('config %s %s %s is audited: %s', (action, name, value, isChange) => {
  expect(permissionFor('config', { action, name, value })?.isChange).toBe(isChange);
});

it.each([
  [
    'config',
    { name: 'requirepass', value: 'secret', expected: 'old' },
    ['name=requirepass', 'value=(redacted)'],
  ],
  ['config', { name: 'replicas', value: '5' }, ['name=replicas', 'value=5']],
  ['config', { name: 'rule:a', value: 'ttl=1m' }, ['name=rule:a', 'value=ttl=1m']],
  ['users', { name: 'alice >secret' }, ['name=alice >(redacted)']],
] as const)('%s %j is recorded as %j', (method, request, details) => {
  expect(describeCall(method, request).details).toEqual(details);
});
