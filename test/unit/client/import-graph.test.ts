/** Loading `quorate/client` imports only the SDK's own directories and a few npm packages. */
import { describe, expect, it } from 'vitest';

import { graphOf } from '../../support/runner/import-graph.js';

const SDK_FILES = [
  /^src\/roots\/sdk(-ports)?\.ts$/,
  /^src\/(foundation\/(base|ports|topology)|client)\//,
  /^src\/foundation\/cache-codec\//,
  /^src\/adapters\/(sdk\/.*|system|tcp\/(address|buffers))\.ts$/,
  /^src\/adapters\/grpc\/(channels|client-(internals|messages|transport)|message-output|open-channel)\.ts$/,
  /^src\/adapters\/(dns\/.*|platform\/(operating-system|resolver-files))\.ts$/,
  /^src\/adapters\/tls\/(certificate.*|client-tls)\.ts$/,
];
const SDK_PACKAGES = ['@grpc/grpc-js', '@msgpack/msgpack', '@opentelemetry/api', 'devalue', 'lz4js'];

function strangersOf(graph: Set<string>): string[] {
  return [...graph].filter(
    (name) => !SDK_PACKAGES.includes(name) && !SDK_FILES.some((pattern) => pattern.test(name)),
  );
}

describe('the import graph of the SDK', () => {
  it('contains no server code', () => {
    const graph = graphOf('src/roots/sdk.ts');
    expect(strangersOf(graph)).toEqual([]);
    // The walk reached the leaves of the graph.
    for (const name of [
      'src/foundation/base/protobuf/wire-writer.ts',
      'src/foundation/base/ids.ts',
      '@grpc/grpc-js',
    ]) {
      expect(graph).toContain(name);
    }
  });

  it('is checked by a walk that does detect server code', () => {
    const strangers = strangersOf(graphOf('src/roots/server.ts'));
    for (const name of [
      'src/server/node/create-node.ts',
      'src/adapters/disk/level-store.ts',
      'classic-level',
    ]) {
      expect(strangers).toContain(name);
    }
    expect(strangers.some((name) => name.startsWith('src/replication/raft/'))).toBe(true);
  });
});
