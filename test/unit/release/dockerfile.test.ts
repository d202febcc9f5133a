/** A cheap check of the Dockerfile. `npm run e2e -- containers` builds and runs the image. */
import { existsSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { IMAGE } from '../../support/dockerfile.js';

it('the Dockerfile copies only files that exist and that .dockerignore allows', () => {
  const allowed = readFileSync('.dockerignore', 'utf8').split('\n');
  expect(IMAGE.sources).toContain('LICENSE');
  expect(IMAGE.sources.filter((source) => !existsSync(source) || !allowed.includes(`!${source}`))).toEqual(
    [],
  );
});
