/** `npm run release -- check`: lists everything in the repository that keeps this commit from being published. */
import { appendFileSync, readFileSync } from 'node:fs';
import { Command } from 'commander';

import { VERSION } from '../../src/foundation/base/index.js';
import { listPages } from '../docs/pages.js';
import { publicationProblems, publishedImage } from './publication.js';
import { declaredVersions, freezeProblems, versionProblems } from './versions.js';

const { tag, repository } = new Command('npm run release -- check')
  .description('list what keeps this commit from being published')
  .requiredOption('--repository <URL>', "the address of the repository's web page")
  .option('--tag <TAG>', 'the Git tag, which must match the version')
  .parse()
  .opts<{ tag?: string; repository: string }>();

const read = (file: string): string => readFileSync(file, 'utf8');
const problems = [
  ...versionProblems(declaredVersions(), tag),
  ...freezeProblems(VERSION),
  ...publicationProblems({ version: VERSION, repository, pages: listPages('.') }, read),
];
if (problems.length > 0) {
  for (const problem of problems) console.error(`release: ${problem}`);
  console.error("release: FAILED: this commit can't be published; see CONTRIBUTING.md#release");
  process.exit(1);
}

const { image, registry } = publishedImage(read);
console.log(`release: version ${VERSION} can be published, with the image ${image}:${VERSION}`);
// The release workflow's later jobs don't check out the repository.
const outputs = process.env['GITHUB_OUTPUT'];
if (outputs !== undefined) appendFileSync(outputs, `image=${image}\nregistry=${registry}\n`);
