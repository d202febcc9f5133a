// oxlint-disable typescript/no-require-imports -- `--require` needs CommonJS
/**
 * Makes a Node.js process on Linux behave like one on macOS or Windows, as far as JavaScript can
 * (docs/design/cluster.md#platforms). Child processes inherit the simulation through the environment:
 *
 *   QUORATE_SIMULATED_PLATFORM=win32 NODE_OPTIONS="--require $PWD/test/support/platforms/preload.cjs" npm start
 *
 * The simulation can't imitate backslashes and drive letters, case-insensitive file names, or native code.
 */
const childProcess = require('node:child_process');
const fs = require('node:fs');
const { syncBuiltinESMExports } = require('node:module');
const net = require('node:net');
const os = require('node:os');
const path = require('node:path');
const { fileURLToPath } = require('node:url');
const { getSystemErrorMap } = require('node:util');

const PLATFORM = process.env.QUORATE_SIMULATED_PLATFORM;
if (PLATFORM !== 'darwin' && PLATFORM !== 'win32')
  throw new Error('set QUORATE_SIMULATED_PLATFORM to darwin or win32');

/** The unmodified functions, with which the simulation inspects the process. */
const real = { ...fs };
const { O_DIRECT, O_DIRECTORY, O_DSYNC } = fs.constants;

function systemError(code, syscall, subject) {
  const [errno, [, text]] = [...getSystemErrorMap()].find(([, [name]]) => name === code);
  return Object.assign(new Error(`${code}: ${text}, ${syscall} '${subject}'`), { code, errno, syscall });
}

/** Replaces a method. `replacement` gets the original, bound to its object, and then the arguments. */
function wrap(owner, name, replacement) {
  const original = owner[name];
  const wrapper = function (...args) {
    return replacement.call(this, original.bind(this), ...args);
  };
  owner[name] = Object.defineProperties(wrapper, Object.getOwnPropertyDescriptors(original));
}

/** Makes all three forms of a file system call fail whenever `codeOf` returns an error code for its arguments. */
function restrict(names, codeOf) {
  for (const name of names) {
    const errorOf = (args) => {
      const code = codeOf(...args);
      return code ? systemError(code, name, args[0]) : null;
    };
    wrap(fs, `${name}Sync`, (call, ...args) => {
      const error = errorOf(args);
      if (error) throw error;
      return call(...args);
    });
    wrap(fs, name, (call, ...args) => {
      const error = errorOf(args);
      return error ? process.nextTick(args.at(-1), error) : call(...args);
    });
    if (name in fs.promises)
      wrap(fs.promises, name, (call, ...args) => {
        const error = errorOf(args);
        return error ? Promise.reject(error) : call(...args);
      });
  }
}

/** Returns '' for a descriptor or a file handle. */
function absolute(file) {
  if (file instanceof URL) return fileURLToPath(file);
  return typeof file === 'string' || Buffer.isBuffer(file) ? path.resolve(String(file)) : '';
}

function isWithin(file, directory) {
  return file === directory || file.startsWith(`${directory}/`);
}

function hidePaths(pattern) {
  const calls = [
    'access',
    'lstat',
    'open',
    'opendir',
    'readFile',
    'readdir',
    'readlink',
    'stat',
    'writeFile',
  ];
  restrict(calls, (file) => pattern.test(absolute(file)) && 'ENOENT');
  wrap(fs, 'existsSync', (call, file) => !pattern.test(absolute(file)) && call(file));
}

/** Node.js itself and installed packages see Linux, because they have to load native code that runs here. */
function reportPlatform() {
  const linux = process.platform;
  const platformFor = (callee) => {
    const { prepareStackTrace, stackTraceLimit } = Error;
    const trace = {};
    Object.assign(Error, { prepareStackTrace: (_, frames) => frames, stackTraceLimit: 1 });
    Error.captureStackTrace(trace, callee);
    const file = trace.stack[0]?.getFileName() ?? '';
    Object.assign(Error, { prepareStackTrace, stackTraceLimit });
    return /^node:|\/node_modules\/(?!quorate\/|@quorate\/|\.vite|\.cache)/.test(file) ? linux : PLATFORM;
  };
  const get = () => platformFor(get);
  Object.defineProperty(process, 'platform', { get });
  os.platform = get;
}

// ---- macOS ---------------------------------------------------------------------------------------------------------

function allowOneLoopbackAddress() {
  wrap(net.Server.prototype, 'listen', function (call, ...args) {
    const host = args[0]?.host ?? args[1];
    if (typeof host !== 'string' || !host.startsWith('127.') || host === '127.0.0.1') return call(...args);
    process.nextTick(() => this.emit('error', systemError('EADDRNOTAVAIL', 'listen', host)));
    return this;
  });
}

// ---- Windows -------------------------------------------------------------------------------------------------------

const ILLEGAL_NAME = /[<>:"|?*]|[. ]$|\/(con|prn|aux|nul|com\d|lpt\d)(\.[^/]*)?$/i;
/** Unlike Node.js, LevelDB opens files in a mode that forbids deleting them. */
const LEVELDB_FILE = /\/(LOCK|LOG|MANIFEST-\d+|\d+\.(log|ldb))$/;
/** Programs that Windows lacks, or that are batch files, which only a shell can start. */
const UNIX_PROGRAM = /^(\/.*\/)?(sh|bash|ps|kill|pgrep|npm|npx)$|\/node_modules\/\.bin\//;

/** The paths that this process has open. The kernel appends " (deleted)" to those that no longer exist. */
function openPaths() {
  return real.readdirSync('/proc/self/fd').flatMap((descriptor) => {
    try {
      return real.readlinkSync(`/proc/self/fd/${descriptor}`);
    } catch {
      return []; // closed in the meantime
    }
  });
}

function restrictNames() {
  const codeOf = (file) => ILLEGAL_NAME.test(absolute(file)) && 'ENOENT';
  restrict(['appendFile', 'mkdir', 'open', 'writeFile'], codeOf);
  restrict(['copyFile', 'rename'], (_, to) => codeOf(to));
  restrict(['symlink'], (_, __, type) => type !== 'junction' && 'EPERM');
}

function restrictOpenFiles() {
  restrict(['rename'], (from, to) => {
    const blocks = (file) => file === absolute(to) || file.startsWith(`${absolute(from)}/`);
    return openPaths().some(blocks) && 'EPERM';
  });
  // A deleted file keeps its name until it is closed.
  const deleted = new Set();
  restrict(['rm', 'rmdir', 'unlink'], (target) => {
    const inside = openPaths().filter((file) => isWithin(file, absolute(target)));
    if (isWithin(process.cwd(), absolute(target)) || inside.some((file) => LEVELDB_FILE.test(file)))
      return 'EBUSY';
    if (inside.includes(absolute(target))) deleted.add(absolute(target));
    return inside.some((file) => file !== absolute(target)) && 'ENOTEMPTY';
  });
  restrict(['open', 'writeFile'], (target) => {
    const file = absolute(target);
    return deleted.has(file) && openPaths().includes(`${file} (deleted)`) && 'EPERM';
  });
}

/** Only a file that is open for writing can be synced, which excludes directories. */
function restrictSyncs() {
  const isReadOnly = (descriptor) => (real.lstatSync(`/proc/self/fd/${descriptor}`).mode & 0o200) === 0;
  restrict(['fdatasync', 'fsync'], (descriptor) => isReadOnly(descriptor) && 'EPERM');
  wrap(fs.promises, 'open', async (call, ...args) => {
    const handle = await call(...args);
    const fail = () => Promise.reject(systemError('EPERM', 'fsync', args[0]));
    return isReadOnly(handle.fd) ? Object.assign(handle, { sync: fail, datasync: fail }) : handle;
  });
}

function hideUsersAndModes() {
  for (const name of ['getuid', 'geteuid', 'getgid', 'getegid']) delete process[name];
  const widen = (stats) => {
    if (typeof stats?.mode === 'number') stats.mode |= 0o066;
    return stats;
  };
  wrap(fs, 'statSync', (call, ...args) => widen(call(...args)));
  wrap(fs.promises, 'stat', (call, ...args) => call(...args).then(widen));
  const home = (process.env.USERPROFILE ??= os.homedir());
  process.env.APPDATA ??= path.join(home, 'AppData', 'Roaming');
  delete process.env.HOME;
  os.homedir = () => home;
}

/** A process can't be asked to stop, only terminated. To imitate Ctrl-C, send SIGINT from outside the simulation. */
function restrictSignals() {
  const translate = (signal = 'SIGTERM') => {
    if (signal === 0) return 0;
    if (['SIGINT', 'SIGKILL', 'SIGQUIT', 'SIGTERM'].includes(signal)) return 'SIGKILL';
    throw systemError('ENOSYS', 'kill', signal);
  };
  wrap(process, 'kill', (call, pid, signal) => {
    if (pid < 0) throw systemError('ESRCH', 'kill', pid); // there are no process groups
    return call(pid, translate(signal));
  });
  wrap(childProcess.ChildProcess.prototype, 'kill', (call, signal) => call(translate(signal)));
  // An orphan isn't adopted by another process.
  Object.defineProperty(process, 'ppid', { value: process.ppid });
}

function restrictChildren() {
  const attached = new Set();
  wrap(childProcess.ChildProcess.prototype, 'spawn', function (call, options) {
    if (!options.detached) attached.add(this.once('exit', () => attached.delete(this)));
    const isMissing = !options.shell && UNIX_PROGRAM.test(options.file);
    return call(isMissing ? { ...options, file: `${options.file}.exe` } : options);
  });
  for (const name of ['execFileSync', 'spawnSync'])
    wrap(childProcess, name, (call, file, ...rest) => {
      const isMissing = !rest.some((options) => options?.shell) && UNIX_PROGRAM.test(file);
      return call(isMissing ? `${file}.exe` : file, ...rest);
    });
  // Children that aren't detached are terminated with their parent.
  process.on('exit', () => attached.forEach((child) => child.kill('SIGKILL')));
}

reportPlatform();
hidePaths(PLATFORM === 'win32' ? /^\/(proc|sys|dev|etc\/passwd)(\/|$)/ : /^\/(proc|sys)(\/|$)/);
// This is stricter than the real systems, which fail silently. On macOS, O_DSYNC doesn't flush the drive's cache. On
// Windows, these constants are undefined.
const UNUSABLE_FLAGS = O_DSYNC | O_DIRECT | (PLATFORM === 'win32' ? O_DIRECTORY : 0);
restrict(['open'], (_, flags) => typeof flags === 'number' && (flags & UNUSABLE_FLAGS) !== 0 && 'EINVAL');
if (PLATFORM === 'darwin') allowOneLoopbackAddress();
else {
  restrictNames();
  restrictOpenFiles();
  restrictSyncs();
  hideUsersAndModes();
  restrictSignals();
  restrictChildren();
}
syncBuiltinESMExports();
