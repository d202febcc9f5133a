import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import { SIZES } from '../../../scripts/bench/scaling/curves.js';
import { AXES, drawScaling, type Scaling } from '../../../scripts/bench/scaling/plot.js';

const read = (name: string): string =>
  readFileSync(new URL(`../../../docs/benchmarks/${name}`, import.meta.url), 'utf8');

test('the chart in the docs is drawn from the stored figures, and each curve has every point', () => {
  const scaling = JSON.parse(read('scaling.json')) as Scaling;
  for (const axis of AXES.filter((each) => each in scaling))
    expect(scaling[axis]?.points.map(({ size }) => size)).toEqual(SIZES[axis]);
  expect(read('scaling.svg')).toBe(drawScaling(scaling));
  expect(read('scaling.svg')).not.toMatch(/NaN|Infinity|undefined/);
});
