/** The license and vulnerability checks, and the bill of materials. */
import { expect, it } from 'vitest';

import { checkAudit } from '../../../scripts/dependencies/audit.js';
import { billOfMaterials } from '../../../scripts/dependencies/bill-of-materials.js';
import { licenseProblems } from '../../../scripts/dependencies/licenses.js';
import { packagesOf, readLockFile } from '../../../scripts/dependencies/locked-packages.js';

it('rejects licenses that are missing, not listed, or allowed only for development', () => {
  expect(licenseProblems(packagesOf(readLockFile()))).toEqual([]);
  const problems = licenseProblems([
    { name: 'a', version: '1' },
    { name: 'b', version: '1', license: 'GPL-3.0-only', dev: true },
    { name: 'c', version: '1', license: 'MPL-2.0' },
    { name: 'd', version: '1', license: 'MPL-2.0', dev: true },
  ]);
  expect(problems.map((problem) => problem.split(':')[0])).toEqual([
    'a 1 has no license',
    'b 1 has the license GPL-3.0-only',
    'c 1 has the license MPL-2.0',
  ]);
});

it.each([
  ['{"vulnerabilities":{}}', 'ok', /no shipped package/],
  ['{"vulnerabilities":{"yaml":{"severity":"low"}}}', 'FAILED', /yaml \(low\)/],
  ['{"message":"405 Method Not Allowed","statusCode":405}', 'SKIPPED', /NOT checked.*405/],
  ['{"error":{"code":"ENOLOCK"}}', 'FAILED', /ENOLOCK/],
  ['', 'FAILED', /printed nothing/],
])('an audit that prints %j is %s', (output, outcome, text) => {
  expect(checkAudit(output)).toEqual({ outcome, text: expect.stringMatching(text) });
});

it('the bill of materials lists each shipped package once', () => {
  const shipped = { version: '2.0.0', license: 'MIT', integrity: 'sha512-q80=' };
  const packages = {
    'node_modules/@a/b': shipped,
    'node_modules/c/node_modules/@a/b': shipped,
    'node_modules/c': { ...shipped, dev: true },
  };
  expect(billOfMaterials({ name: 'quorate', version: '1.0.0', packages }).components).toMatchObject([
    { purl: 'pkg:npm/%40a/b@2.0.0', hashes: [{ alg: 'SHA-512', content: 'abcd' }] },
  ]);
});
