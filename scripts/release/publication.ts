/** Checks what a maintainer has to fill in before anything is published (CONTRIBUTING.md#before-the-first-release). */
import { parse } from 'yaml';

import { CHART_DIRECTORY } from './versions.js';

/** Each manifest's `repository.directory`, which npm's page of the package links to. */
const MANIFESTS = { 'package.json': undefined, 'packages/client/package.json': 'packages/client' };
const CHART_VALUES = `${CHART_DIRECTORY}/values.yaml`;
/** Sentences that a release makes untrue. The packages contain the pages, so they can't be corrected afterward. */
const UNPUBLISHED =
  /\b((isn't|no image is)\s+published|(has\s+not|nothing\s+has)\s+been\s+released|until\s+version\s+\S+\s+is\s+released)\b/i;
const NO_CONTACT = /doesn't\s+have\s+a\s+security\s+contact/;

/** Returns the text of a file, given its path from the repository's root. */
type Read = (file: string) => string;

/** The chart's default image is the one that is published. `registry` is undefined if its name includes none. */
export function publishedImage(read: Read): { image: string; registry: string | undefined } {
  const image = (parse(read(CHART_VALUES)) as { image: { repository: string } }).image.repository;
  return { image, registry: /^([\w-]+(?:\.[\w-]+)+(?::\d+)?)\/[a-z\d._/-]+$/.exec(image)?.[1] };
}

/** `repository` is the address of the repository's web page, and `pages` are the paths of the Markdown files. */
export function publicationProblems(
  { version, repository, pages }: { version: string; repository: string; pages: readonly string[] },
  read: Read,
): string[] {
  const problems: string[] = [];
  const url = `git+${repository}.git`;
  for (const [file, directory] of Object.entries(MANIFESTS)) {
    const found = (JSON.parse(read(file)) as { repository?: { url?: string; directory?: string } })
      .repository;
    if (found?.url !== url)
      problems.push(`${file}: set repository.url to ${url}, or npm will reject the provenance`);
    if (directory !== undefined && found?.directory !== directory)
      problems.push(`${file}: set repository.directory to ${directory}, so that npm links to it`);
  }
  if (publishedImage(read).registry === undefined)
    problems.push(`${CHART_VALUES}: set image.repository to the image's full name, as REGISTRY/OWNER/NAME`);
  if (NO_CONTACT.test(read('SECURITY.md'))) problems.push('SECURITY.md: name a security contact');
  for (const page of pages.filter((file) => UNPUBLISHED.test(read(file))))
    problems.push(`${page}: it says that nothing is released or published; correct it`);
  const headings = read('CHANGELOG.md').matchAll(/^## \[?([\w.-]+)/gm);
  if (![...headings].some(([, name]) => name === version))
    problems.push(`CHANGELOG.md: move the unreleased changes under the heading "## ${version}"`);
  return problems;
}
