/** Pure functions that extract values from Prometheus text output. */

/** Returns a metric's sum over all label sets, or null if the page doesn't contain the metric. */
export function sumOfMetric(page: string, name: string): number | null {
  let sum: number | null = null;
  for (const line of page.split('\n')) {
    if (!line.startsWith(name)) continue;
    const found = /^([A-Za-z_:][\w:]*)(?:\{[^}]*\})? (\S+)/.exec(line);
    if (found === null || found[1] !== name) continue;
    const value = Number(found[2]);
    if (Number.isFinite(value)) sum = (sum ?? 0) + value;
  }
  return sum;
}

export function electionsOf(pages: readonly string[]): number {
  return valuesOf(pages, 'raft_elections_total{reason="won"}').reduce((sum, count) => sum + count, 0);
}

/** The values of all lines that begin with the metric's name. */
export function valuesOf(pages: readonly string[], name: string): number[] {
  const lines = pages.flatMap((page) => page.split('\n'));
  return lines
    .filter((line) => line.startsWith(`quorate_${name}`))
    .map((line) => Number(line.split(' ').at(-1)));
}
