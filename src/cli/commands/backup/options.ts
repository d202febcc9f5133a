/** Arguments and options that the commands for backups and restores share. */
import { InvalidArgumentError, Option } from 'commander';

import { parseByteSize } from '../../../settings/flags/index.js';

export const TARGET_HELP = 'a folder, or s3://BUCKET/PATH';

/** Traits of the commands that work on a cluster for a long time. */
export const PERSISTENT = {
  timeoutMs: 60_000,
  timeoutHelp: 'how long to keep trying while a shard does not answer',
} as const;

/** In bytes a second. */
export const RATE_MIN = 1024;
export const BACKUP_RATE = '32mb';

export function keyFileOption(help: string): Option {
  return new Option('--key-file <FILE>', help).env('QUORATE_BACKUP_KEY_FILE');
}

export function backupOption(): Option {
  return new Option('--backup <ID>', 'which backup (default: the newest)');
}

/** Its value is in bytes a second. */
export function rateOption(fallback: string): Option {
  return new Option('--rate <SIZE>', 'at most so many bytes of keys and values a second, or off')
    .argParser(bytesPerSecond)
    .default(bytesPerSecond(fallback), fallback);
}

export function bytesPerSecond(text: string): number {
  const bytes = text === 'off' ? Infinity : parseByteSize(text.replace(/\/s$/, ''));
  if (bytes === null || bytes < RATE_MIN)
    throw new InvalidArgumentError('Expected a size of at least 1kb such as 32mb, or off.');
  return bytes;
}
