/** Depends on the operating system outside the adapter. */
import { constants } from 'node:fs';
import { platform } from 'node:os';

export const isLinux = process.platform === 'linux' || platform() === 'linux';
export const files = ['/proc/self/limits', '/sys/fs/cgroup', process.env['HOME']];
export const options = { flags: constants.O_DSYNC, detached: true };
