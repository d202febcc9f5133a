/**
 * Creates a server build that includes the feed socket from feed-socket.ts. It is the normal build with one extra line.
 */
import { createRequire } from 'node:module';
import path from 'node:path';
import type * as Esbuild from 'esbuild';

import { makeEditedBuild, type Edit } from '../processes/edited-build.js';

const START = 'node.start((error) => {';
const OPEN_SOCKET =
  "void import('../../chaos/feeds/feed-socket.js').then((module) => module.openFeedSocket(node, settings.data));";

/** Creates the build in `directory`, with any additional edits. Returns the script to run. */
export function makeFeedBuild(directory: string, ...more: readonly Edit[]): string {
  const openSocket: Edit = { file: 'roots/server.js', from: START, to: `${OPEN_SOCKET}\n    ${START}` };
  // esbuild is loaded lazily, because an installed package includes the harness but not esbuild.
  const { buildSync } = createRequire(import.meta.url)('esbuild') as typeof Esbuild;
  buildSync({
    entryPoints: ['chaos/feeds/feed-socket.ts', 'chaos/feeds/feed-calls.ts'],
    outdir: path.join(directory, 'dist', 'chaos', 'feeds'),
    platform: 'node',
    format: 'esm',
    target: 'node26',
    logLevel: 'warning',
  });
  return makeEditedBuild(directory, openSocket, ...more);
}
