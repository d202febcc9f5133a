/**
 * Creates a server build that includes the feed socket from feed-door.ts. It is the normal build with one extra line.
 */
import { createRequire } from 'node:module';
import path from 'node:path';
import type * as Esbuild from 'esbuild';

import { makeEditedBuild, type Edit } from '../processes/edited-build.js';

const START = 'node.start((error) => {';
const DOOR = "void import('../feed-door.js').then((door) => door.openFeedDoor(node, settings.data));";

/** Creates the build in `folder`, with any additional edits. Returns the script to run. */
export function makeFeedBuild(folder: string, ...more: readonly Edit[]): string {
  const door: Edit = { file: 'roots/server.js', from: START, to: `${DOOR}\n    ${START}` };
  const program = makeEditedBuild(folder, door, ...more);
  // esbuild is loaded lazily, because an installed package includes the harness but not esbuild.
  const { buildSync } = createRequire(import.meta.url)('esbuild') as typeof Esbuild;
  buildSync({
    entryPoints: [path.resolve('chaos/feeds/feed-door.ts')],
    outfile: path.join(path.dirname(program), 'feed-door.js'),
    bundle: true,
    platform: 'node',
    format: 'esm',
    target: 'node20',
    logLevel: 'warning',
  });
  return program;
}
