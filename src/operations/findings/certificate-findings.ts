/** What is wrong with the certificates of a node. A node without TLS has no such metrics. */
import { count } from '../text.js';
import type { MetricsPage } from '../metrics-page.js';
import { notice, wrong, type Finding } from './finding.js';

const DAY_SECONDS = 86_400;
const NOTICE_DAYS = 30;
const WRONG_DAYS = 7;
const RENEW =
  'renew its certificate (`quorate cert node`), or the CA if that expires first (`quorate cert show FILE`); the node reloads the files';

export function judgeCertificates(id: number, metrics: MetricsPage): Finding[] {
  const found: Finding[] = [];
  if (metrics.sum('tls_files_unusable') > 0) {
    const next =
      'its log names the files and the reason. It uses the old ones, but would not start again: fix the files before any restart';
    found.push(wrong('certificates_unusable', `node ${id} can't use its new certificates`, next));
  }
  const days = Math.floor(Math.min(...metrics.values('tls_certificate_seconds_left')) / DAY_SECONDS);
  if (days >= NOTICE_DAYS) return found;
  const what =
    days < 0
      ? `node ${id}: its certificate or CA has expired, and new connections fail`
      : `node ${id}: its certificate or CA expires in ${count(days, 'day')}`;
  const judge = days < WRONG_DAYS ? wrong : notice;
  return [...found, judge('certificate_expires', what, RENEW)];
}
