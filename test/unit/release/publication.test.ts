/** The check of what a maintainer has to fill in before a release. */
import { expect, it } from 'vitest';

import { publicationProblems, publishedImage } from '../../../scripts/release/publication.js';

const VALUES = 'deploy/helm/quorate/values.yaml';
const RELEASE = { version: '1.2.0', repository: 'https://example.org/owner/name', pages: ['README.md'] };
const MANIFEST = JSON.stringify({ repository: { url: 'git+https://example.org/owner/name.git' } });
const CLIENT_MANIFEST = MANIFEST.replace('}', ',"directory":"packages/client"}');
const COMPLETE: Readonly<Record<string, string>> = {
  'package.json': MANIFEST,
  'packages/client/package.json': CLIENT_MANIFEST,
  [VALUES]: 'image: { repository: registry.example.org:5000/owner/quorate }',
  'SECURITY.md': 'Write to security@example.org.',
  'README.md': 'Run `npm install quorate`.',
  'CHANGELOG.md': '## Unreleased\n\n## 1.2.0 - 2030-01-01\n',
};

it('accepts a repository in which everything is filled in', () => {
  const read = (file: string): string => COMPLETE[file] ?? '';
  expect(publicationProblems(RELEASE, read)).toEqual([]);
  expect(publishedImage(read)).toEqual({
    image: 'registry.example.org:5000/owner/quorate',
    registry: 'registry.example.org:5000',
  });
});

it.each([
  ['package.json', '{}'],
  ['packages/client/package.json', CLIENT_MANIFEST.replace('owner', 'fork')],
  ['packages/client/package.json', MANIFEST],
  [VALUES, 'image: { repository: quorate }'],
  [VALUES, 'image: { repository: owner/quorate }'],
  [VALUES, 'image: { repository: "registry.example.org/quorate:1.2.0" }'],
  ['SECURITY.md', "The project doesn't have a\nsecurity contact address yet."],
  ['README.md', "Quorate isn't published to a registry yet."],
  ['README.md', 'No image is published, so build one.'],
  ['README.md', 'Quorate has not been released.'],
  ['README.md', 'Nothing has been released yet.'],
  ['README.md', 'Until version 0.1.0 is released, formats can change.'],
  ['CHANGELOG.md', '## 1.2.0-rc.1\n'],
])('names %s if it has %j', (changed, text) => {
  const problems = publicationProblems(RELEASE, (file) => (file === changed ? text : (COMPLETE[file] ?? '')));
  expect(problems.map((problem) => problem.split(':')[0])).toEqual([changed]);
});
