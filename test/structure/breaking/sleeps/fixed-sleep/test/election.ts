/** Guesses how long an election takes, in every way. */
import { scheduler, setTimeout as delay } from 'node:timers/promises';

const { sleep } = ttyOfProcess();
await delay(500);
await new Promise((resolve) => setTimeout(resolve, 500));
await scheduler.wait(500);
await page.waitForTimeout(500);
await sleep(500);
