/** Rejects the most common reasons why `npm start` or `npm test` would fail in a fresh clone on macOS or Windows. */
import { readdirSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

const read = (file: string): string => readFileSync(file, 'utf8');

/** Directories that hold generated files or a developer's own. */
const UNTRACKED = /^(\.git|build|data)$|(^|\/)(node_modules|dist)$/;

/** Returns the paths of all files and directories, with forward slashes. */
function listPaths(prefix = ''): string[] {
  return readdirSync(`./${prefix}`, { withFileTypes: true }).flatMap((entry) => {
    const name = `${prefix}${entry.name}`;
    if (UNTRACKED.test(name)) return [];
    return entry.isDirectory() ? [name, ...listPaths(`${name}/`)] : [name];
  });
}

const PATHS = listPaths();
const INVALID_ON_WINDOWS = /[<>:"|?*\\]|[. ]$|(^|\/)(con|prn|aux|nul|com\d|lpt\d)(\.[^/]*)?$/i;

function unportablePaths(paths: readonly string[]): string[] {
  const firstSpelling = new Map(paths.toReversed().map((name) => [name.toLowerCase(), name]));
  return paths.filter(
    (name) => INVALID_ON_WINDOWS.test(name) || firstSpelling.get(name.toLowerCase()) !== name,
  );
}

it('file names are valid on Windows, and differ in more than case', () => {
  const invalid = ['a/readme.md', 'a/aux.ts', 'a:b', 'a.'];
  expect(unportablePaths(['a/README.md', 'a/console.ts', ...invalid])).toEqual(invalid);
  expect(PATHS).toContain('src/quorate.ts');
  expect(unportablePaths(PATHS)).toEqual([]);
});

it('Git checks out text files with LF on every system', () => {
  expect(read('.gitattributes')).toMatch(/^\* text=auto eol=lf$/m);
});

/** Separators, quotes, variables, globs and programs that cmd.exe doesn't understand. */
const UNIX_SHELL = /[;'$`*]|(^|&& )(\w+=|(sh|bash|rm|cp|mv)\b|\.\S*\/)/;

it('the scripts in package.json work in cmd.exe', () => {
  for (const script of ['a; b', 'a && A=1 b', "a 'b'", 'a $B', 'rm -r a', '.ci/run'])
    expect(script).toMatch(UNIX_SHELL);
  const { scripts } = JSON.parse(read('package.json')) as { scripts: Record<string, string> };
  expect(Object.values(scripts).filter((script) => UNIX_SHELL.test(script))).toEqual([]);
});

it('the lock file has the native packages for every system', () => {
  const { packages } = JSON.parse(read('package-lock.json')) as {
    packages: Record<string, { optionalDependencies?: object }>;
  };
  const locked = new Set(Object.keys(packages).map((directory) => directory.split('node_modules/').at(-1)));
  const native = Object.values(packages)
    .flatMap(({ optionalDependencies = {} }) => Object.keys(optionalDependencies))
    .filter((name) => /(darwin|win32|linux)-(x64|arm64)/.test(name));
  expect(native).toContain('@esbuild/win32-x64');
  expect(native.filter((name) => !locked.has(name))).toEqual([]);
});

/** The build scripts, and the tests that a short run includes in full. */
const PORTABLE_CODE =
  /^(scripts\/(packages\/)?[^/]+\.mjs|test\/(unit|property|conformance|structure|support\/runner)\/.*\.ts)$/;
const UNIX_PROGRAM = /\b(?:spawn|execFile)(?:Sync)?\(\s*'(?:npm|npx|sh|bash|nice|ps|tar)'/;
/** On Windows, this is `/C:/…`. */
const URL_AS_PATH = /import\.meta\.url\)\.pathname/;

function checkCode(code: string): string[] {
  const problems: string[] = [];
  if (UNIX_PROGRAM.test(code) && !code.includes('skipWithout('))
    problems.push('starts a Unix program: use Node.js, or call skipWithout');
  if (URL_AS_PATH.test(code)) problems.push('uses a URL as a path: use fileURLToPath');
  return problems;
}

it('build scripts and unit tests avoid Unix programs and Unix paths', () => {
  expect(checkCode("spawnSync('npm', [new URL('a', import.meta.url).pathname])")).toHaveLength(2);
  const files = PATHS.filter((name) => PORTABLE_CODE.test(name) && !name.endsWith('/portability.test.ts'));
  expect(files).toContain('scripts/setup.mjs');
  expect(files.flatMap((file) => checkCode(read(file)).map((problem) => `${file} ${problem}`))).toEqual([]);
});
