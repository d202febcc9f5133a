/** The version check of `npm run release`. */
import { expect, it } from 'vitest';

import { declaredVersions, freezeProblems, versionProblems } from '../../../scripts/release/versions.js';

it('the packages, the program and the chart have the same version', () => {
  expect(versionProblems(declaredVersions())).toEqual([]);
});

it('names each version that differs from package.json, and a tag that does not match', () => {
  const versions = { 'package.json': '1.2.0', chart: '1.1.0' };
  const problem = 'chart has the version 1.1.0, but package.json has 1.2.0';
  expect(versionProblems(versions, 'v1.2.0')).toEqual([problem]);
  expect(versionProblems(versions, '1.2.0')).toEqual([problem, 'the tag is 1.2.0, but it must be v1.2.0']);
});

it('a release needs the archive of its own version', () => {
  expect(freezeProblems('0.1.0')).toEqual([]);
  expect(freezeProblems('0.0.1')).toEqual([expect.stringContaining('0.0.1.tar.gz is missing')]);
});
