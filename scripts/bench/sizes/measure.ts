/** Measures rows of the `sizes` suite on several servers, which take turns. */
import { print, type BenchContext } from '../bench-context.js';
import { rotate } from '../results/rows.js';
import type { Results } from '../results/samples.js';
import { measureRow } from '../turns.js';
import { redisRowOf, type SizeRow } from './rows.js';
import type { SizeServer } from './servers.js';

/** A server, its rows, and where their samples go. */
export interface Side {
  readonly name: string;
  readonly server: SizeServer;
  readonly rows: readonly SizeRow[];
  readonly results: Results;
}

/**
 * Rows with the same load and size are compared with each other, so they run one after another: a machine's speed
 * changes from one minute to the next. If a row has no sample, its results say why.
 */
export async function measureSides(context: BenchContext, sides: readonly Side[]): Promise<void> {
  const { rounds, seconds } = context.options;
  for (const side of sides) await warmUp(context, side);
  const turns = sides.flatMap((side) => side.rows.map((row) => ({ ...side, row })));
  const groups = Map.groupBy(turns, ({ row }) => redisRowOf(row).id);
  for (let number = 0; number < rounds; number++) {
    print(`round ${number + 1} of ${rounds}`);
    for (const group of groups.values()) {
      for (const { name, server, results, row } of rotate(group, number)) {
        if (context.children.isClosed) return;
        const printLine = (line: string): void => print(`  ${name}, ${line}`);
        const round = { context, number, results, hasTime: () => true, print: printLine };
        await measureRow(round, row, server, () => server.measure(row, seconds));
      }
    }
  }
}

/** Lets V8 compile each interface's reads and writes. A failure is ignored here and reported when the row is measured. */
async function warmUp(context: BenchContext, { name, server, rows }: Side): Promise<void> {
  const { warmSeconds } = context.options;
  const ours = rows.filter(({ setup }) => setup !== 'redis');
  if (warmSeconds === 0 || ours.length === 0) return;
  print(`warming up ${name}`);
  for (const sameInterface of Map.groupBy(ours, ({ via }) => via).values()) {
    const byLoad = new Map(sameInterface.map((row) => [row.load, row]));
    for (const row of byLoad.values()) await server.measure(row, warmSeconds / byLoad.size).catch(() => null);
  }
}
