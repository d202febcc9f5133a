/**
 * The simulator's part of `npm run bench -- scale-out`, which runs it as a bundle. The argument is JSON, and so is each
 * line of the output, which is a `Measurement`.
 */
import type { Load } from '../../../scripts/bench/scale-out/workloads.js';
import { ScaleOutWorld } from '../worlds/scale-out-world.js';

const { sizes, shardsPerNode, load } = JSON.parse(process.argv[2] ?? '') as {
  sizes: number[];
  shardsPerNode: number;
  load: Load;
};
for (const nodes of sizes) {
  const world = new ScaleOutWorld(nodes, shardsPerNode);
  await world.measure(load, (measurement) => process.stdout.write(`${JSON.stringify(measurement)}\n`));
  world.cluster.endRun();
}
