/**
 * V8 flags for tests and simulations, but not for the real nodes that tests start. Tests run a lot of code only a few
 * times, so fast compilation matters more than fast code. They also produce a lot of short-lived garbage.
 */
export const TEST_V8_FLAGS = [
  '--always-sparkplug',
  '--max-inlined-bytecode-size-cumulative=200',
  '--max-semi-space-size=64',
  // All cores are busy, so helper threads would only wait for each other.
  '--no-parallel-scavenge',
  // A later file would have to compile the code again.
  '--no-flush-bytecode',
  // Otherwise every 64 MiB of new buffers causes a full collection, and simulated nodes often replace a 33 MiB arena.
  // A later V8 may not have the first flag.
  ...(process.version.startsWith('v26.')
    ? ['--external-memory-accounted-in-global-limit', '--initial-old-space-size=768']
    : []),
];
