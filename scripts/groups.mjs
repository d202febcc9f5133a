/**
 * The npm scripts that have members: `npm run GROUP -- MEMBER [OPTIONS]` (run.mjs). The member '' runs if none is named.
 *
 * A step is the arguments of `node`, or a string for the shell, which must also work in cmd.exe. The last step receives the
 * options. `hasHelp` says that it understands `--help`.
 */
const SETUP = ['scripts/setup.mjs'];
const BUILD = ['scripts/build.mjs', '--if-needed'];
const tsx = (file) => ['node_modules/tsx/dist/cli.mjs', file];
/** Runs the program without tsx's parent process. */
const importTsx = (file) => ['--import', 'tsx', file];
const bundled = (file) => ['scripts/run-bundled.mjs', file];
const tsc = (...args) => ['node_modules/typescript-native/bin/tsc', '-p', ...args];

const TYPES = [tsc('tsconfig.json', '--noEmit'), tsc('tsconfig.pure.json'), tsc('console')];
const LINT = ['node_modules/oxlint/bin/oxlint'];
const FORMAT = ['node_modules/oxfmt/bin/oxfmt', '--check'];

export const GROUPS = {
  build: {
    '': { about: 'build dist/', steps: [['scripts/build.mjs']] },
    packages: {
      about: 'build the client package and the CommonJS entry points',
      steps: [BUILD, ['scripts/packages/build.mjs']],
    },
    sbom: {
      about: 'write the software bill of materials',
      steps: [tsx('scripts/dependencies/write-sbom.ts')],
    },
  },
  check: {
    '': { about: 'check types, lint and formatting', steps: [...TYPES, LINT, FORMAT] },
    types: { about: 'check only the types', steps: TYPES },
    lint: { about: 'run only the linter', steps: [LINT], hasHelp: true },
    format: { about: 'check only the formatting', steps: [FORMAT], hasHelp: true },
    dependencies: {
      about: 'check licenses and known vulnerabilities',
      steps: [tsx('scripts/dependencies/check.ts')],
      hasHelp: true,
    },
    coverage: {
      about: 'run the tests, and report the line coverage of src/',
      steps: [SETUP, tsx('scripts/coverage/main.ts')],
      hasHelp: true,
    },
  },
  docs: {
    '': {
      about: 'regenerate the reference pages, alerts and dashboard',
      steps: [tsx('scripts/docs/main.ts')],
    },
    site: {
      about: 'build the documentation site',
      steps: [SETUP, tsx('scripts/docs/site/main.ts')],
      hasHelp: true,
    },
    screenshots: {
      about: "retake the console's screenshots",
      steps: [BUILD, tsx('scripts/docs/screenshots/main.ts')],
    },
  },
  sim: {
    '': {
      about: 'run the simulator',
      steps: [['--max-semi-space-size=64', ...bundled('test/sim/main.ts')]],
      hasHelp: true,
    },
    proxy: {
      about: 'run the same workloads and faults directly and through the proxy',
      steps: [['--max-semi-space-size=64', ...bundled('test/sim/comparison/main.ts')]],
      hasHelp: true,
    },
    mutants: {
      about: 'check that the simulator detects planted bugs',
      steps: [tsx('test/sim/mutants/main.ts')],
      hasHelp: true,
    },
  },
  chaos: {
    '': {
      about: 'inject faults into a real cluster',
      steps: [BUILD, importTsx('chaos/main.ts')],
      hasHelp: true,
    },
    long: {
      about: 'do a long run with every kind of fault: --run tier, secure, evict, feed or values',
      steps: [BUILD, importTsx('chaos/nightly.ts')],
    },
    bugs: {
      about: 'check that chaos runs detect planted bugs',
      steps: [BUILD, importTsx('chaos/bugs/main.ts')],
      hasHelp: true,
    },
    checkpoints: {
      about: 'kill a node while it writes checkpoints',
      steps: [BUILD, tsx('chaos/checkpoint-kills.ts')],
    },
  },
  fuzz: {
    '': {
      about: 'send mutated traffic to one port of a real node',
      steps: [BUILD, importTsx('test/fuzz/main.ts')],
      hasHelp: true,
    },
    lua: { about: 'run random Lua programs', steps: [bundled('test/fuzz/lua/main.ts')], hasHelp: true },
    differential: {
      about: "compare the replies to random commands with Redis'",
      steps: [BUILD, tsx('test/differential/main.ts')],
    },
    'differential-large': {
      about: 'compare every command on large collections with Redis',
      steps: [BUILD, tsx('test/differential/large/main.ts')],
    },
  },
  e2e: {
    smoke: {
      about: 'test a cluster and the client package on this version of Node.js',
      steps: [SETUP, BUILD, ['scripts/packages/build.mjs', 'client'], bundled('scripts/smoke/main.ts')],
      hasHelp: true,
    },
    install: {
      about: "install the package from an archive and from a Git URL, and run the README's first example",
      steps: [SETUP, tsx('scripts/install/main.ts')],
      hasHelp: true,
    },
    libraries: {
      about: 'install third-party Redis libraries, and test them against a cluster',
      steps: [
        'npm install --prefix test/libraries --ignore-scripts --no-audit --no-fund --loglevel error',
        ['node_modules/vitest/vitest.mjs', 'run', '--project', 'libraries'],
      ],
    },
    queues: {
      about: 'count the jobs that queue libraries lose during failovers',
      steps: [BUILD, tsx('test/libraries/queues/experiment/main.ts')],
      hasHelp: true,
    },
    memory: {
      about: "check the bound on the nodes' memory under random writes and deletions",
      steps: [BUILD, tsx('test/memory/main.ts')],
      hasHelp: true,
    },
    'memory-limit': {
      about: 'flood real nodes that run in memory cgroups',
      steps: [BUILD, importTsx('test/memory-limit/main.ts')],
      hasHelp: true,
    },
    failover: {
      about: 'count what Redis clients lose or repeat when their node fails',
      steps: [BUILD, tsx('test/failover/main.ts')],
      hasHelp: true,
    },
    upgrade: {
      about: 'upgrade a cluster of the last release under load, and roll a node back',
      steps: [BUILD, importTsx('test/releases/upgrade/main.ts')],
      hasHelp: true,
    },
    containers: {
      about: 'build the image, and run it and the Compose file in real containers',
      steps: [SETUP, importTsx('test/containers/main.ts')],
      hasHelp: true,
    },
    'power-cuts': {
      about: 'cut the power of real nodes under load, on ext4 and xfs',
      steps: [BUILD, importTsx('test/power-cuts/main.ts')],
      hasHelp: true,
    },
  },
  release: {
    '': {
      about: 'build and test the files of a release',
      steps: [SETUP, tsx('scripts/release/main.ts')],
      hasHelp: true,
    },
    check: {
      about: 'list what keeps this commit from being published',
      steps: [SETUP, tsx('scripts/release/check.ts')],
      hasHelp: true,
    },
    freeze: {
      about: "record this version's formats, which every later version must read",
      steps: [BUILD, tsx('test/releases/freeze.ts')],
    },
  },
};
