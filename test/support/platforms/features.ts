/**
 * The operating system features that some tests need. A test that needs one is skipped where it is missing, with the
 * reason. Linux has all of them.
 */
import type { TestContext } from 'vitest';

/** For each feature, the systems other than Linux that have it. */
const ALSO_ON = {
  'a Unix shell': ['darwin'],
  'file modes and owners': ['darwin'],
  'renaming files and directories that are in use': ['darwin'],
  'file descriptors for sockets': ['darwin'],
  'loopback addresses other than 127.0.0.1': ['win32'],
  "Linux's build of LevelDB": [],
  "Linux's O_DSYNC": [],
  // Under Wine, the Windows build of tsgolint reports no violations. It hasn't been tried on Windows itself.
  'a type-aware linter that is known to work': ['darwin'],
  '/proc': [],
  'GNU tar': [],
  'script(1) from util-linux': [],
} satisfies Record<string, NodeJS.Platform[]>;

type Feature = keyof typeof ALSO_ON;

/** Use this for a single assertion in a test that is otherwise portable. */
export function systemHas(feature: Feature): boolean {
  return ['linux', ...ALSO_ON[feature]].includes(process.platform);
}

export function skipWithout(feature: Feature, context: TestContext): void {
  if (!systemHas(feature)) context.skip(`needs ${feature}, which ${process.platform} doesn't have`);
}
