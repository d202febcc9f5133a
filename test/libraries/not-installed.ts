/** A placeholder for this directory's tests when their packages aren't installed. */
import { it } from 'vitest';

it('programs that use Redis', (context) =>
  context.skip('their packages are not installed (npm run e2e -- libraries installs them)'));
