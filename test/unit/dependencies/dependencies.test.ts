/** The license and vulnerability checks, and the bill of materials. */
import { expect, it } from 'vitest';

import { checkAudit } from '../../../scripts/dependencies/audit.js';
import { billOfMaterials } from '../../../scripts/dependencies/bill-of-materials.js';
import { licenseProblems } from '../../../scripts/dependencies/licenses.js';
import { packagesOf, readLockFile } from '../../../scripts/dependencies/locked-packages.js';

it('rejects licenses that are missing, not listed, or allowed only for development', () => {
  expect(licenseProblems(packagesOf(readLockFile()))).toEqual([]);
  const problems = licenseProblems([
    { name: 'a', directory: 'a', version: '1', isShipped: true },
    { name: 'b', directory: 'b', version: '1', license: 'GPL-3.0-only', isShipped: false },
    { name: 'c', directory: 'c', version: '1', license: 'MPL-2.0', isShipped: true },
    { name: 'd', directory: 'd', version: '1', license: 'MPL-2.0', isShipped: false },
  ]);
  expect(problems.map((problem) => problem.split(':')[0])).toEqual([
    'a 1 has no license',
    'b 1 has the license GPL-3.0-only',
    'c 1 has the license MPL-2.0',
  ]);
});

function auditOf(name: string): string {
  return JSON.stringify({
    vulnerabilities: { [name]: { severity: 'low', nodes: [`node_modules/${name}`] } },
  });
}

it.each([
  ['{"vulnerabilities":{}}', 'ok', /no shipped package/],
  [auditOf('yaml'), 'FAILED', /yaml \(low\)/], // bundled
  [auditOf('sonic-boom'), 'FAILED', /sonic-boom/], // a dependency of a bundled package
  [auditOf('classic-level'), 'FAILED', /classic-level/],
  [auditOf('@aws-sdk/client-s3'), 'FAILED', /client-s3/],
  [auditOf('vitest'), 'ok', /no shipped package/],
  ['{"message":"405 Method Not Allowed","statusCode":405}', 'SKIPPED', /NOT checked.*405/],
  ['{"error":{"code":"ENOLOCK"}}', 'FAILED', /ENOLOCK/],
  ['', 'FAILED', /printed nothing/],
])('an audit that prints %j is %s', (output, outcome, text) => {
  expect(checkAudit(output, packagesOf(readLockFile()))).toEqual({
    outcome,
    text: expect.stringMatching(text),
  });
});

it('the bill of materials lists each shipped package once', () => {
  const shipped = { version: '2.0.0', license: 'MIT', integrity: 'sha512-q80=' };
  const packages = {
    '': { version: '1.0.0', dependencies: { '@a/b': '2' } },
    'node_modules/@a/b': shipped,
    'node_modules/yaml': { ...shipped, dependencies: { '@a/b': '2', c: '3' } },
    'node_modules/yaml/node_modules/@a/b': shipped,
    'node_modules/yaml/node_modules/c': { ...shipped, version: '3.0.0' },
    'node_modules/c': shipped,
  };
  expect(billOfMaterials({ name: 'quorate', version: '1.0.0', packages }).components).toMatchObject([
    { purl: 'pkg:npm/%40a/b@2.0.0', hashes: [{ alg: 'SHA-512', content: 'abcd' }] },
    { purl: 'pkg:npm/yaml@2.0.0' },
    { purl: 'pkg:npm/c@3.0.0' },
  ]);
});
