/** Generates `docs/reference/limits.md` from the table of limits. */
import { HITS_KEPT_MS } from '../../src/server/api/limit-hits.js';
import { CAPACITY_LIMITS, REQUEST_LIMITS, type RequestLimit } from '../../src/server/api/limit-table.js';
import { HITS_REPORTED_MIN } from '../../src/operations/findings/usage-findings.js';
import { defaultTextOf, sizeText } from './settings-page.js';
import { table } from './table.js';

const HEAD = `# Limits

This page lists the limits that a client program can hit, with the defaults of Redis 8 beside them. It is generated from
the code by \`npm run docs\`. [Settings](settings.md) has the range of each setting.

## Limits on a request

A request that exceeds one of these limits gets an error, and its connection stays open. The node that the client is
connected to counts the error in \`quorate_limit_hits_total\`, whose label \`limit\` is the name in this table.

\`quorate doctor\` names a command or script that has hit the same limit at least ${HITS_REPORTED_MIN} times, and the setting that
raises the limit. A node forgets these hits after ${HITS_KEPT_MS / 60_000} minutes without another one. A script is named by its SHA1, and a
whole transaction as \`exec\`. An error isn't counted if a script catches it, or if it is one element of the reply to
\`EXEC\`.
`;

const CAPACITY_HEAD = `## Limits on connections and nodes
`;

export function limitsPage(): string {
  const head = ['Name', 'What it bounds', 'Limit', 'Setting, or why it is fixed', 'Redis'];
  const capacities = CAPACITY_LIMITS.map((limit) => [
    ...cellsOf(limit),
    limit.effect,
    `\`quorate_${limit.metric ?? `limit_hits_total{limit="${limit.name}"}`}\``,
  ]);
  return [
    HEAD,
    table(head, REQUEST_LIMITS.map(cellsOf)),
    CAPACITY_HEAD,
    table([...head, 'At the limit', 'Metric'], capacities),
  ].join('\n');
}

function cellsOf({ name, what, value, redis = 'None' }: Omit<RequestLimit, 'errors'>): string[] {
  const [limit, raisedBy] =
    'setting' in value ? [defaultTextOf(value.setting), `\`${value.setting}\``] : [value.fixed, value.why];
  return [`\`${name}\``, readable(what), readable(limit), raisedBy, readable(redis)];
}

/** Gives sizes the largest unit that fits, and other numbers thousands separators. */
function readable(text: string): string {
  return text
    .replaceAll(/(\d+) bytes/g, (whole, bytes: string) => (Number(bytes) % 1024 === 0 ? sizeText(Number(bytes)) : whole))
    .replaceAll(/(?<=^| )\d{4,}/g, (digits) => Number(digits).toLocaleString('en-US'));
}
