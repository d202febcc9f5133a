/** Turns the samples of the `zones` suite into figures and a table. Pure. */
import { table } from '../../docs/table.js';
import { whole } from './report.js';
import { median } from './statistics.js';
import type { Figures } from './targets.js';

/** Long enough that the inaccuracy of the relay's timers doesn't add up to half a round trip. */
export const ROUND_TRIP_MS = 20;
export const MODES = ['quorum', 'lease'] as const;
export type Mode = (typeof MODES)[number];
export const REQUESTS = ['read', 'write'] as const;
export const ROLES = ['leader', 'follower'] as const;

/** The median of each figure over the rounds. Ratios are taken within a round first. */
export function zoneFigures(rounds: readonly Figures[]): Figures {
  const names = Object.keys(rounds[0] ?? {});
  return Object.fromEntries(names.map((name) => [name, median(rounds.map((round) => round[name] ?? NaN))]));
}

/** For the README. */
export function zonesSummary(figures: Figures): string {
  const readMs = (mode: Mode): string => (figures[`${mode}.read.follower.far-ms`] ?? NaN).toFixed(2);
  return `With round trips of ${ROUND_TRIP_MS} ms between zones, a follower returns the latest
value in ${readMs('lease')} ms with \`--reads lease\`, and in ${readMs('quorum')} ms by default. Leases assume that clocks run at similar rates.`;
}

export function zonesTable(figures: Figures): string {
  const lines = REQUESTS.flatMap((request) =>
    MODES.flatMap((mode) =>
      ROLES.map((role) => {
        const figure = (name: string): number => figures[`${mode}.${request}.${role}.${name}`] ?? NaN;
        const [nearMs, farMs] = [figure('near-ms'), figure('far-ms')];
        const roundTrips = Math.max(0, (farMs - nearMs) / ROUND_TRIP_MS);
        const cells = [whole(roundTrips), whole(figure('bytes')), nearMs.toFixed(2), farMs.toFixed(2)];
        return [request, `\`${mode}\``, role, ...cells];
      }),
    ),
  );
  const latencies = ['Median ms, no delay', `Median ms, round trips of ${ROUND_TRIP_MS} ms`];
  const head = ['Request', '`reads`', "Client's node", 'Round trips', 'Bytes between zones', ...latencies];
  const ratio = (name: string): string => (figures[`lease.lone-${name}`] ?? NaN).toFixed(2);
  return `${table(head, lines)}
With leases, no delay and 128-byte values, a read at a follower takes ${ratio('read/redis')} times as long as in Redis, and a write takes
${ratio('write/quorum')} times as long as without leases.
`;
}
