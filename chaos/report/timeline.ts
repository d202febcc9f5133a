/**
 * Renders the report as a self-contained page, by embedding the run's data in the `timeline.html` next to this file.
 */
import { readFileSync } from 'node:fs';

import type { Report } from './report.js';

const PAGE = new URL('timeline.html', import.meta.url);
const PLACE = '{ "put": "the report here" }';

export function timelineOf(report: Report): string {
  const page = readFileSync(PAGE, 'utf8');
  if (!page.includes(PLACE))
    throw new Error(`${PAGE.pathname} is missing the placeholder for the report: ${PLACE}`);
  // Escape `<`, which could close the script element that holds the data. Insert the data with a function, because `$&`
  // is special in a replacement string.
  const data = JSON.stringify(report).replaceAll('<', '\\u003c');
  return page.replace(PLACE, () => data);
}
