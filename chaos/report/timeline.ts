/** The report as one page that stands for itself: `timeline.html` beside this file, with the data of the run in it. */
import { readFileSync } from 'node:fs';

import type { Report } from './report.js';

const PAGE = new URL('timeline.html', import.meta.url);
const PLACE = '{ "put": "the report here" }';

export function timelineOf(report: Report): string {
  const page = readFileSync(PAGE, 'utf8');
  if (!page.includes(PLACE)) throw new Error(`${PAGE.pathname} has no place for the report: ${PLACE}`);
  // `<` could end the script element that holds the data; and a function, since `$&` would mean something.
  const data = JSON.stringify(report).replaceAll('<', '\\u003c');
  return page.replace(PLACE, () => data);
}
