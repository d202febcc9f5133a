/**
 * `npm run sim -- mutants` breaks one rule at a time in the source, and requires a simulator checker to detect it. The
 * seed that last caught a mutant is tried first (recorded-seeds.ts). The unmodified source must then pass every seed that
 * caught a mutant. Exits with 1 if a mutant is outdated or survives, or the unmodified source fails, and with 2 for invalid options.
 */
import { readFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { hunt, type HuntResult } from './hunt.js';
import { MUTANTS } from './list.js';
import { findMismatches } from './mismatches.js';
import { editsOf, type ArenaOptions, type Mutant } from './mutant.js';
import { MutantBuilder } from './mutant-builder.js';
import { readRecordedSeeds, recordSeeds, SEEDS_FILE, seedsToTry } from './recorded-seeds.js';

const SEEDS_MAX = 300;
const SECONDS_MAX = 240;
const CHILDREN = 2;
/** The widths of the table's columns. */
const NAME_WIDTH = 30;
const ARENA_WIDTH = 11;

const HELP = `npm run sim -- mutants [options]

Breaks one rule of the source at a time, in a copy, and plays seeds until a checker sees it.
It starts with the mutant's seed in ${SEEDS_FILE}.
  --record        update that file with the seeds that caught the mutants
  --only NAME     this mutant alone; may be repeated
  --part I/N      every Nth mutant, starting with the Ith
  --seeds N       seeds to play for each (default ${SEEDS_MAX})
  --seconds N     CPU time for each (default ${SECONDS_MAX})
  --children N    mutants at a time (default ${CHILDREN})
  --check         only check that the mutants still match the source
  --list          names and rules, and no runs
  --json          the report as JSON
  --help`;

interface Options {
  readonly mutants: readonly Mutant[];
  readonly seeds: number;
  readonly seconds: number;
  readonly children: number;
  readonly record: boolean;
  readonly check: boolean;
  readonly list: boolean;
  readonly json: boolean;
  readonly help: boolean;
}

interface Row extends HuntResult {
  readonly mutant: Mutant;
  readonly recordedSeed: number | null;
}

async function main(): Promise<number> {
  let options: Options;
  try {
    options = parseOptions();
  } catch (error) {
    console.error(`mutants: ${(error as Error).message}`);
    return 2;
  }
  if (options.help) {
    console.log(HELP);
    return 0;
  }
  if (options.list) {
    for (const { name, arena, file, rule } of options.mutants) {
      console.log(`${name.padEnd(NAME_WIDTH)} ${arena.kind.padEnd(ARENA_WIDTH)} ${file.padEnd(32)} ${rule}`);
    }
    return 0;
  }
  const mismatches = findMismatches(options.mutants, (file) => readFileSync(file, 'utf8'));
  for (const mismatch of mismatches) console.error(mismatch);
  if (mismatches.length > 0) return 1;
  if (options.check) return 0;
  const beginMs = performance.now();
  const rows = await huntAll(options);
  const control = await playUnbroken(rows, options);
  const seconds = (performance.now() - beginMs) / 1000;
  const survivors = rows.filter((row) => row.caught === null);
  const passed = survivors.length === 0 && control.failures.length === 0;
  const outdated = rows.flatMap(({ mutant, caught, recordedSeed }) =>
    caught === null || caught.seed === recordedSeed ? [] : [[mutant.name, caught.seed] as const],
  );
  // A seed on which the unmodified source fails too proves nothing about a mutant.
  const isRecorded = options.record && control.failures.length === 0;
  if (isRecorded) recordSeeds(outdated, MUTANTS);
  if (options.json) console.log(JSON.stringify(reportOf(rows, control, seconds), null, 2));
  else {
    for (const { mutant, lastUncaught } of survivors) {
      console.log(
        `survived: ${mutant.name} (${mutant.rule})${lastUncaught ? `; last end: ${lastUncaught}` : ''}`,
      );
    }
    if (isRecorded) console.log(`recorded ${outdated.length} new seeds in ${SEEDS_FILE}`);
    else if (outdated.length > 0) {
      const only = outdated.map(([name]) => `--only ${name}`).join(' ');
      console.log(`${outdated.length} mutants needed a search; run: npm run sim -- mutants --record ${only}`);
    }
    for (const failure of control.failures) console.log(`unbroken: ${failure}`);
    console.log(`unbroken copy: ${control.played} runs, ${control.failures.length} failed`);
    console.log(`${seconds.toFixed(0)} s`);
    console.log(`${rows.length - survivors.length} mutants caught, ${survivors.length} survived`);
  }
  return passed ? 0 : 1;
}

/** Runs the mutants a few at a time, in list order. */
async function huntAll(options: Options): Promise<Row[]> {
  const rows: Row[] = [];
  const waiting = [...options.mutants];
  const recordedSeeds = readRecordedSeeds();
  const work = async (): Promise<void> => {
    const builder = new MutantBuilder();
    try {
      for (let mutant = waiting.shift(); mutant !== undefined; mutant = waiting.shift()) {
        const program = await builder.build(editsOf(mutant));
        const recordedSeed = recordedSeeds[mutant.name] ?? null;
        const seeds = seedsToTry(recordedSeed, options.seeds);
        const result = await hunt(program, { arena: mutant.arena, seeds, secondsMax: options.seconds });
        const row = { mutant, recordedSeed, ...result };
        rows.push(row);
        if (!options.json) console.log(describeRow(row));
      }
    } finally {
      await builder.close();
    }
  };
  await Promise.all(Array.from({ length: options.children }, work));
  return rows;
}

function describeRow({ mutant, recordedSeed, caught, played, seconds, uncaught }: Row): string {
  const facts = [
    mutant.name.padEnd(NAME_WIDTH),
    mutant.arena.kind.padEnd(ARENA_WIDTH),
    (caught === null ? 'SURVIVED' : caught.checker).padEnd(38),
    `seed ${caught?.seed ?? '-'}`.padEnd(9),
    `${seconds.toFixed(1)} s`.padStart(8),
    `${played} runs`.padStart(9),
  ];
  if (recordedSeed === null) facts.push('no seed is recorded');
  else if (recordedSeed !== caught?.seed)
    facts.push(`the recorded seed ${recordedSeed} no longer catches it`);
  // Runs in which a product assertion failed before a checker did.
  if (uncaught > 0) facts.push(`${uncaught} ended without a checker's word`);
  return facts.join('  ');
}

interface Control {
  readonly played: number;
  readonly failures: readonly string[];
}

/** Replays every seed that caught a mutant on the unmodified source. */
async function playUnbroken(rows: readonly Row[], options: Options): Promise<Control> {
  const arenas = new Map<string, { arena: ArenaOptions; seeds: Set<number> }>();
  for (const { mutant, caught } of rows) {
    if (caught === null) continue;
    const key = JSON.stringify(mutant.arena);
    const known = arenas.get(key) ?? { arena: mutant.arena, seeds: new Set() };
    known.seeds.add(caught.seed);
    arenas.set(key, known);
  }
  const waiting = [...arenas.values()];
  const failures: string[] = [];
  let played = 0;
  const builder = new MutantBuilder();
  const work = async (program: string): Promise<void> => {
    for (let one = waiting.shift(); one !== undefined; one = waiting.shift()) {
      const { arena } = one;
      const seeds = [...one.seeds];
      const result = await hunt(program, { arena, seeds, secondsMax: options.seconds, all: true });
      played += result.played;
      const where = JSON.stringify(arena);
      if (result.caught !== null) {
        failures.push(`${where} seed ${result.caught.seed}: ${result.caught.what}`);
      }
      if (result.lastUncaught !== null) failures.push(`${where} ${result.lastUncaught}`);
      if (result.played < seeds.length)
        failures.push(`${where}: not all of ${seeds.length} seeds were played`);
    }
  };
  try {
    const program = await builder.build([]);
    await Promise.all(Array.from({ length: options.children }, () => work(program)));
  } finally {
    await builder.close();
  }
  return { played, failures };
}

function reportOf(rows: readonly Row[], control: Control, seconds: number): object {
  return {
    seconds,
    caught: rows.filter((row) => row.caught !== null).length,
    mutants: rows.map(({ mutant, ...result }) => ({
      name: mutant.name,
      rule: mutant.rule,
      file: mutant.file,
      arena: mutant.arena,
      ...result,
    })),
    unbroken: control,
  };
}

function parseOptions(): Options {
  const { values } = parseArgs({
    options: {
      only: { type: 'string', multiple: true },
      part: { type: 'string', default: '1/1' },
      seeds: { type: 'string' },
      seconds: { type: 'string' },
      children: { type: 'string' },
      record: { type: 'boolean' },
      check: { type: 'boolean' },
      list: { type: 'boolean' },
      json: { type: 'boolean' },
      help: { type: 'boolean' },
    },
  });
  const only = values.only ?? [];
  for (const name of only) {
    if (!MUTANTS.some((mutant) => mutant.name === name))
      throw new Error(`--only: there is no mutant ${name}`);
  }
  const [part = 0, parts = 0] = /^(\d+)\/(\d+)$/.exec(values.part)?.slice(1).map(Number) ?? [];
  if (part < 1 || part > parts) throw new Error(`--part: expected a part such as 1/2, not ${values.part}`);
  const named = only.length === 0 ? MUTANTS : MUTANTS.filter((mutant) => only.includes(mutant.name));
  return {
    mutants: named.filter((_, i) => i % parts === part - 1),
    seeds: whole('--seeds', values.seeds, SEEDS_MAX),
    seconds: whole('--seconds', values.seconds, SECONDS_MAX),
    children: whole('--children', values.children, CHILDREN),
    record: values.record ?? false,
    check: values.check ?? false,
    list: values.list ?? false,
    json: values.json ?? false,
    help: values.help ?? false,
  };
}

function whole(name: string, text: string | undefined, otherwise: number): number {
  if (text === undefined) return otherwise;
  const value = Number(text);
  if (text.trim() === '' || !Number.isSafeInteger(value) || value < 1) {
    throw new Error(`${name}: expected a whole number from 1, not ${text}`);
  }
  return value;
}

process.exitCode = await main();
