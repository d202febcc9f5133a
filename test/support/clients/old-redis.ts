/** Debian's Redis 7.0, the oldest version that must be able to load Quorate's exports. Imports are tested with it too. */
import { spawnSync } from 'node:child_process';

/**
 * The Redis server and `redis-check-rdb` are the same binary, which acts according to its name. So Debian's
 * `redis-tools` is enough, and unlike `redis-server` it starts no service.
 */
export const OLD_PROGRAM = 'redis-check-rdb';
export const AS_SERVER = { argv0: 'redis-server' };
export const NO_OLD_REDIS = 'Redis 7.0 is not installed (Debian: redis-tools)';

export function hasOldRedis(): boolean {
  const { stdout } = spawnSync(OLD_PROGRAM, ['--version'], { ...AS_SERVER, encoding: 'utf8' });
  return stdout?.includes('v=7.0.') ?? false;
}
