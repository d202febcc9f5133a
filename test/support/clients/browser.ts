/** Starts the system's Chromium in headless mode. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { chromium, type Browser } from 'playwright-core';

export const NO_BROWSER = 'no chromium on the PATH (Debian: apt-get install chromium)';

/** The path to Chromium, or undefined if it isn't installed. */
export const CHROMIUM = (process.env['PATH'] ?? '')
  .split(path.delimiter)
  .map((directory) => path.join(directory, 'chromium'))
  .find(existsSync);

export function openBrowser(): Promise<Browser> {
  if (CHROMIUM === undefined) throw new Error(NO_BROWSER);
  return chromium.launch({
    executablePath: CHROMIUM,
    args: ['--disable-gpu', '--disable-lcd-text', '--font-render-hinting=none'],
  });
}
