/**
 * Reads V8's .cpuprofile files, and sums the self time per function and per module within a time window. Pure.
 *
 * A profile consists of a call tree, a list of samples (the tree node that was running), and the time between samples.
 * A sample lasts until the next one. `(idle)` is time that the main thread spent waiting, and is excluded from the
 * shares.
 */

export interface CpuProfile {
  readonly nodes: readonly {
    readonly id: number;
    readonly callFrame: { readonly functionName: string; readonly url: string; readonly lineNumber: number };
    readonly children?: readonly number[];
  }[];
  /** Microseconds of the system's monotonic clock. */
  readonly startTime: number;
  readonly samples: readonly number[];
  readonly timeDeltas: readonly number[];
}

export interface Cost {
  readonly name: string;
  readonly module: string;
  readonly selfMs: number;
  /** The fraction of the main thread's busy time, 0..1. */
  readonly share: number;
}

export interface ProfileSummary {
  readonly busyMs: number;
  readonly idleMs: number;
  readonly functions: readonly Cost[];
  readonly modules: readonly Cost[];
}

/** Combines the profiles of several processes. Only samples from `fromUs` to `toUs` count. */
export function summarizeProfiles(
  profiles: readonly CpuProfile[],
  fromUs = -Infinity,
  toUs = Infinity,
): ProfileSummary {
  const selfUs = new Map<string, number>();
  for (const profile of profiles) addSelfTimes(profile, fromUs, toUs, selfUs);
  const idleUs = selfUs.get(IDLE) ?? 0;
  selfUs.delete(IDLE);
  let busyUs = 0;
  const byModule = new Map<string, number>();
  for (const [key, us] of selfUs) {
    busyUs += us;
    const module = splitKey(key).module;
    byModule.set(module, (byModule.get(module) ?? 0) + us);
  }
  const costs = (
    times: ReadonlyMap<string, number>,
    name: (key: string) => { name: string; module: string },
  ): Cost[] =>
    [...times]
      .map(([key, us]) => ({ ...name(key), selfMs: us / 1000, share: busyUs === 0 ? 0 : us / busyUs }))
      .sort((a, b) => b.selfMs - a.selfMs);
  return {
    busyMs: busyUs / 1000,
    idleMs: idleUs / 1000,
    functions: costs(selfUs, splitKey),
    modules: costs(byModule, (module) => ({ name: '', module })),
  };
}

function addSelfTimes(profile: CpuProfile, fromUs: number, toUs: number, selfUs: Map<string, number>): void {
  const keys = new Map(
    profile.nodes.map(({ id, callFrame }) => [id, keyOf(callFrame.functionName, callFrame.url)]),
  );
  forEachSample(profile, fromUs, toUs, (id, lastsUs) => {
    const key = keys.get(id);
    if (key !== undefined) selfUs.set(key, (selfUs.get(key) ?? 0) + lastsUs);
  });
}

/** Calls `visit` with the node and the duration of each sample from `fromUs` to `toUs`. */
export function forEachSample(
  profile: CpuProfile,
  fromUs: number,
  toUs: number,
  visit: (id: number, lastsUs: number) => void,
): void {
  let nowUs = profile.startTime;
  for (const [i, id] of profile.samples.entries()) {
    // Delta i is the time before sample i, and sample i lasts until the next sample.
    nowUs += profile.timeDeltas[i] ?? 0;
    const lastsUs = profile.timeDeltas[i + 1] ?? 0;
    if (nowUs >= fromUs && nowUs < toUs && lastsUs > 0) visit(id, lastsUs);
  }
}

const SEPARATOR = '\n';
const IDLE = `(idle)${SEPARATOR}v8`;

function keyOf(functionName: string, url: string): string {
  return `${functionName === '' ? '(anonymous)' : functionName}${SEPARATOR}${moduleOf(functionName, url)}`;
}

function splitKey(key: string): { name: string; module: string } {
  const at = key.lastIndexOf(SEPARATOR);
  return { name: key.slice(0, at), module: key.slice(at + 1) };
}

/**
 * Returns a directory such as `src/replication/group` for our code, the package name for dependencies, a name such as
 * `node:net` for Node.js modules, and `native` or `v8` for code without a file.
 */
export function moduleOf(functionName: string, url: string): string {
  const packaged = /\/node_modules\/((?:@[^/]+\/)?[^/]+)\//.exec(url);
  if (packaged !== null) return packaged[1] as string;
  const ours = /\/src\/(.+)\.[cm]?[jt]s$/.exec(url);
  if (ours !== null) {
    const parts = (ours[1] as string).split('/');
    return parts.length === 1 ? `src/${parts[0]}` : `src/${parts.slice(0, -1).join('/')}`;
  }
  if (url.startsWith('node:')) return url.split('/')[0] as string;
  return url === '' ? (functionName.startsWith('(') ? 'v8' : 'native') : url;
}

export function describeProfile(summary: ProfileSummary, count: number): string {
  const total = summary.busyMs + summary.idleMs;
  const percent = (share: number): string => `${(100 * share).toFixed(1)} %`.padStart(7);
  const lines = [
    `main threads: ${percent(total === 0 ? 0 : summary.busyMs / total).trim()} busy; shares are relative to busy time`,
    '',
    'modules',
    ...summary.modules.slice(0, count).map((cost) => `  ${percent(cost.share)}  ${cost.module}`),
    '',
    'functions by self time',
    ...summary.functions
      .slice(0, count)
      .map((cost) => `  ${percent(cost.share)}  ${cost.name}  ${cost.module}`),
  ];
  return lines.join('\n');
}
