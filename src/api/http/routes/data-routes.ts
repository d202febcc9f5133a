/**
 * Routes for backups, restores, exports, imports and the other jobs (../data-jobs.ts). Their data travels in the
 * request or response body.
 */
import { ACTIONS } from '../../../access/index.js';
import { must } from '../../../base/index.js';
import { commandNamed, DATABASE_COUNT } from '../../../kv/index.js';
import { BACKUP_STATUS } from '../../../ports/index.js';
import type { DATA_JOBS } from '../data-jobs.js';
import { JobRunner, type JobKind } from '../jobs.js';
import { callControl } from '../node-calls.js';
import { jsonResponse } from '../responses.js';
import { binary, FILE_TYPES, flag, integer, list, object, oneOf, text, type Route } from '../route.js';
import { ADMIN_PATH } from './admin-routes.js';

const ONE_AT_A_TIME =
  'A node runs one upload or download at a time per user, and rejects an additional one with 409.';
const CUT_OFF = 'If the download fails, the connection is closed before the response is complete.';
const STORED = 'The node stores the body on its disk, and verifies all of it before writing any keys.';
const PROMOTION_MS_MAX = 3_600_000;

const dryRunFlag = () => flag('Show what would be done, without changing anything.');
const database = (description: string) => integer(description, 0, DATABASE_COUNT - 1);
const rate = (fallback: string) =>
  integer(`The rate limit, in bytes of keys and values per second, or 0 for no limit. Default: ${fallback}.`);
const settingSchema = () =>
  object({ name: text('The name of a setting or rule.'), value: text('Its value in the backup.') });

const restoredSchema = () =>
  object({
    backup: text("The backup's ID."),
    cutMs: integer('The point in time that was restored, in milliseconds since the Unix epoch.'),
    clusterId: text('The ID of the cluster that was restored into.'),
    dryRun: flag('True if this was a dry run, so nothing was changed.'),
    keys: integer('The number of keys that this request wrote.'),
    bytes: integer('The total size of the selected keys and values.'),
    existingKeys: integer('The number of keys that already existed and were left unchanged.'),
    expiredKeys: integer('The number of keys that were skipped because they had expired.'),
    settings: list('Settings and rules that were restored.', settingSchema()),
    settingsLeftOut: list(
      'Settings and rules that were skipped because the cluster keeps its own values.',
      settingSchema(),
    ),
    users: flag('True if users and roles were added.'),
  });

const importedSchema = () =>
  object(
    {
      source: text('The name that messages use for the uploaded file.'),
      keys: integer('The number of keys written.'),
      bytes: integer('The total size of the written keys and values.'),
      deleted: integer('The number of keys deleted.'),
      expired: integer('The number of keys that were skipped because they had expired.'),
      skipped: list(
        'The keys that were skipped, grouped by reason.',
        object({
          reason: text("The keys' unsupported type, or the problem with them."),
          rejected: flag("True if the cluster supports the keys' type, but rejected them."),
          keys: integer('The number of keys.'),
          examples: list('A few of the keys.', text('A key.')),
        }),
      ),
      warnings: list('Reasons why data may be missing, besides those in `skipped`.', text('A reason.')),
    },
    {
      durationMs: integer('How long writing took.'),
      dryRun: flag(
        'True if this was a dry run, so nothing was changed. The remaining fields are present only in a dry run.',
      ),
      memoryBytes: integer('The memory that the data would need, before replication.'),
      readMs: integer('How long reading took.'),
      estimatedMs: integer('The estimated duration of a real import.'),
    },
  );

const lastBackupRoute = (): Route => ({
  method: 'GET',
  path: `${ADMIN_PATH}backup/last`,
  id: 'lastBackup',
  tag: 'Data',
  summary: 'Read when the last backup started, and whether it is too old',
  description: `Requires the permission +${ACTIONS.status.name}.`,
  responses: {
    200: {
      description: '`last` is null if there has been no backup.',
      body: BACKUP_STATUS.schema('response'),
    },
  },
  async serve({ deps, session }) {
    const { backup } = await callControl(deps.timers, session.control(0), 'cluster', { forwarded: false });
    return jsonResponse(backup ?? BACKUP_STATUS.create());
  },
});

export function dataRoutes(): Route[] {
  const runner = new JobRunner();
  const routeOf = (
    {
      name,
      permissions,
      movesData = true,
      file = null,
    }: Pick<JobKind, 'permissions'> & Partial<JobKind> & { readonly name: keyof typeof DATA_JOBS },
    route: Omit<Route, 'id' | 'tag' | 'serve'> & Partial<Pick<Route, 'tag'>>,
  ): Route => {
    const needs = `Requires the permissions ${permissions.map((action) => `+${action.name}`).join(', ')}, and permission for each operation that it performs.`;
    return {
      tag: 'Data',
      ...route,
      id: name,
      description: [route.description, needs, ...(movesData ? [ONE_AT_A_TIME] : [])].join(' '),
      serve: (call) =>
        runner.run(call, { name, permissions, movesData, file }, async (job) => {
          const [jobs, adapters] = await Promise.all([
            import('../data-jobs.js'),
            must(call.deps.loadJobAdapters, 'loadJobAdapters, which the runner has checked')(),
          ]);
          return jobs.DATA_JOBS[name](
            job,
            { ...(call.query as object), ...(call.body as object) } as never,
            adapters,
          );
        }),
    };
  };
  return [
    routeOf(
      {
        name: 'backup',
        permissions: [ACTIONS.backup, ACTIONS.status],
        file: { contentType: FILE_TYPES.archive, name: 'quorate-backup.tar' },
      },
      {
        // This is a POST because the cluster records the backup, and a GET must not change anything.
        method: 'POST',
        path: `${ADMIN_PATH}backup`,
        summary: 'Download a backup of all keys, users, rules and settings',
        description: `The archive contains the same files that \`quorate backup create\` writes. It is not encrypted. ${CUT_OFF}`,
        query: object({}, { bytesPerSecond: rate('32 MiB') }),
        responses: { 200: { description: 'A tar archive, with the manifest last.', body: 'archive' } },
      },
    ),
    lastBackupRoute(),
    routeOf(
      { name: 'restore', permissions: [ACTIONS.restore, ACTIONS.status] },
      {
        method: 'PUT',
        path: `${ADMIN_PATH}restore`,
        summary: 'Restore a backup into a new cluster, or one prefix into a running cluster',
        description:
          `The body is a tar archive of an unencrypted backup. ${STORED} Without \`into\`, the cluster must be empty, and it ` +
          'rejects client requests until the restore finishes. To resume an interrupted restore, repeat the request.',
        query: object(
          {},
          {
            backup: text("The backup's ID, if the archive has several backups. Default: the newest."),
            prefix: text('Restore only the keys with this prefix.'),
            into: text('Restore into a running cluster. In each key, this value replaces `prefix`.'),
            replace: flag('With `into`, overwrite existing keys.'),
            ttl: oneOf(
              'With `keep` (the default), keys expire at their original times. With `rebase`, they get the TTL that they had left when the backup was taken.',
              ['keep', 'rebase'],
            ),
            settings: flag('Set to false to skip settings and rules.'),
            users: flag('Set to false to skip users and roles.'),
            bytesPerSecond: rate('0'),
            dryRun: dryRunFlag(),
          },
        ),
        body: 'file',
        responses: { 200: { description: 'The restore has finished.', body: restoredSchema() } },
      },
    ),
    routeOf(
      { name: 'abortRestore', permissions: [ACTIONS.restore, ACTIONS.status], movesData: false },
      {
        method: 'POST',
        path: `${ADMIN_PATH}restore/abort`,
        summary: 'Abort an unfinished restore',
        description:
          'If the restore was into a new cluster, that cluster is emptied and accepts requests again. If it used `into`, the keys restored so far are kept.',
        body: object({}, { dryRun: dryRunFlag() }),
        responses: {
          200: {
            description: 'The result.',
            body: object({ aborted: text('The ID of the backup whose restore was aborted.').nullable() }),
          },
        },
      },
    ),
    routeOf(
      {
        name: 'export',
        permissions: [commandNamed('scan'), commandNamed('get')],
        file: { contentType: FILE_TYPES.lines, name: 'quorate-export.jsonl' },
      },
      {
        method: 'GET',
        path: `${ADMIN_PATH}export`,
        summary: 'Download keys with their values and expiration times',
        description: `The format is the same as that of \`quorate export\`. It is not a point-in-time snapshot. ${CUT_OFF}`,
        query: object(
          {},
          {
            prefix: text('Export only the keys with this prefix.'),
            database: database('Export only this database. Default: all databases.'),
          },
        ),
        responses: { 200: { description: 'JSON Lines. The last line has an `end` field.', body: 'lines' } },
      },
    ),
    routeOf(
      {
        name: 'import',
        permissions: [commandNamed('set'), commandNamed('scan'), ACTIONS.status, ACTIONS.readSettings],
      },
      {
        method: 'PUT',
        path: `${ADMIN_PATH}import`,
        summary: 'Import keys from an export or an RDB file',
        description:
          `${STORED} Without \`merge\` or \`replace\`, the cluster must be empty. Without \`merge\`, the cluster is read-only until ` +
          'the import finishes. If the import is interrupted, repeat the request.',
        query: object(
          {},
          {
            merge: flag("Add to the cluster's existing keys. The cluster stays writable."),
            replace: flag("Delete the cluster's keys that are not in the file."),
            database: integer('Import only this database from the file. Default: all databases.', 0, 2 ** 31),
            toDatabase: database('The database to import the keys into.'),
            dryRun: dryRunFlag(),
          },
        ),
        body: 'file',
        responses: {
          200: {
            description: 'The import has finished. It is complete if `skipped` and `warnings` are empty.',
            body: importedSchema(),
          },
        },
      },
    ),
    routeOf(
      {
        name: 'promote',
        permissions: [ACTIONS.changeSettings, ACTIONS.readSettings, ACTIONS.status],
        movesData: false,
      },
      {
        method: 'POST',
        path: `${ADMIN_PATH}promote`,
        summary: 'Stop following another cluster, or end an unfinished import, and allow writes',
        description:
          'Waits until `quorate follow` or `quorate import --follow` has copied all writes from the source.',
        body: object(
          {},
          {
            force: flag(
              'Do not wait for the copy to catch up. Writes that have not been copied yet are lost.',
            ),
            timeoutMs: integer(
              'How long to wait for the copy to catch up, in milliseconds. Default: 30,000.',
              1,
              PROMOTION_MS_MAX,
            ),
          },
        ),
        responses: {
          200: {
            description: 'The cluster is writable.',
            body: object({
              promoted: flag('False if the cluster was already writable.'),
              copiedUpTo: text(
                "The time up to which the source's changes were copied, in ISO 8601 format.",
              ).nullable(),
              problems: text('What is missing from the copy, or what could not be verified.').nullable(),
            }),
          },
        },
      },
    ),
    routeOf(
      { name: 'deletePrefix', permissions: [commandNamed('scan'), commandNamed('del')], movesData: false },
      {
        method: 'DELETE',
        path: '/v1/keys',
        tag: 'Keys',
        summary: 'Delete all keys with a prefix',
        description:
          'Keys that are written during the request may remain. If the request fails, some keys may already have been deleted.',
        query: object({ prefix: binary('The prefix, which must not be empty.') }),
        responses: {
          200: {
            description: 'The keys were deleted.',
            body: object({ deleted: integer('The number of keys deleted.') }),
          },
        },
      },
    ),
    routeOf(
      {
        name: 'supportBundle',
        permissions: [ACTIONS.debug, ACTIONS.status],
        file: { contentType: FILE_TYPES.gzip, name: 'quorate-support.tar.gz' },
      },
      {
        method: 'GET',
        path: `${ADMIN_PATH}support-bundle`,
        tag: 'Administration',
        summary: 'Download settings, logs, metrics, events and findings of all nodes in one file',
        description: 'The file is the same as the one that `quorate support-bundle` writes.',
        responses: { 200: { description: 'A compressed tar archive.', body: 'gzip' } },
      },
    ),
  ];
}
