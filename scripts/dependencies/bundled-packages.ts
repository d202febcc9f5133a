/**
 * The libraries that the builds bundle. They are `devDependencies`, so that users don't install them a second time, but
 * they are shipped: the bill of materials, the license check and the audit cover them and their own dependencies. A test
 * of the archives fails if a bundle contains a package that this list doesn't account for.
 */
export const BUNDLED_PACKAGES: readonly string[] = [
  '@grpc/grpc-js',
  '@grpc/proto-loader',
  '@grpc/reflection',
  '@msgpack/msgpack',
  '@peculiar/x509',
  'commander',
  'devalue',
  'grpc-health-check',
  'pino',
  'preact',
  'prom-client',
  'reflect-metadata',
  'tar-stream',
  'uplot',
  'yaml',
  'zod',
];
