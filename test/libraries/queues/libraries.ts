/** The six job queue libraries: how to run each one, and whether it is installed. */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';

/** Debian's interpreter, which sees Debian's packages. */
export const PYTHON = '/usr/bin/python3';

export interface QueueLibrary {
  /** The arguments of `quorate place`. */
  readonly place: readonly string[];
  /** Celery's and Sidekiq's keys have no common prefix, so each gets a database to itself. */
  readonly database: number;
  readonly interpreter: string;
  /** The producer and worker program in the directory `experiment`. */
  readonly driver: string;
  /** Null if the library is installed; otherwise, how to install it. */
  readonly whyMissing: () => string | null;
}

function fromNpm(name: string): QueueLibrary {
  const isInstalled = (): boolean => existsSync(path.join(import.meta.dirname, '../node_modules', name));
  return {
    place: [name],
    database: 0,
    interpreter: process.execPath,
    driver: 'driver.mjs',
    whyMissing: () =>
      isInstalled() ? null : `${name} is not installed (npm run e2e -- libraries installs it)`,
  };
}

function fromDebian(name: string, language: 'python3' | 'ruby', database: number): QueueLibrary {
  const [interpreter, ...load] =
    language === 'ruby'
      ? (['ruby', '-e', `gem "${name}"`] as const)
      : ([PYTHON, '-c', `import ${name}`] as const);
  return {
    place: database === 0 ? [name] : [name, '--database', String(database)],
    database,
    interpreter,
    driver: language === 'ruby' ? 'driver.rb' : 'driver.py',
    whyMissing: () =>
      spawnSync(interpreter, load).status === 0
        ? null
        : `${name} is not installed (apt-get install ${language}-${name})`,
  };
}

export const QUEUE_LIBRARIES = {
  bullmq: fromNpm('bullmq'),
  bull: fromNpm('bull'),
  'bee-queue': fromNpm('bee-queue'),
  celery: fromDebian('celery', 'python3', 1),
  rq: fromDebian('rq', 'python3', 0),
  sidekiq: fromDebian('sidekiq', 'ruby', 2),
} as const;
export type LibraryName = keyof typeof QUEUE_LIBRARIES;
