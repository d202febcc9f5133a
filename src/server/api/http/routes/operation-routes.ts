/**
 * Routes that run an operation of the CLI (../operations.ts), and the status of backups. Creating and restoring
 * backups, exports and imports have no routes.
 */
import { ACTIONS, type Action } from '../../../access/index.js';
import { QuorateError } from '../../../../foundation/base/index.js';
import { commandNamed } from '../../../../shard/kv/index.js';
import { TIMEOUTS_MS, withCache } from '../../../../operations/cluster.js';
import { BACKUP_STATUS } from '../../../../foundation/ports/index.js';
import { callControl, demand } from '../node-calls.js';
import { jsonResponse } from '../responses.js';
import { binary, defineRoute, FILE_TYPES, flag, integer, object, text, type Route } from '../route.js';
import { ADMIN_PATH } from './admin-routes.js';

const PROMOTION_MS_MAX = 3_600_000;
/** The timeout of each call for the support bundle, which must not wait long for a node that is down. */
const BUNDLE_CALL_MS = 5_000;

const ignoreProgress = (): void => undefined;

export function operationRoutes(): Route[] {
  return [
    lastBackupRoute(),
    requiring([ACTIONS.restore, ACTIONS.status], abortRestoreRoute()),
    requiring([ACTIONS.changeSettings, ACTIONS.readSettings, ACTIONS.status], promoteRoute()),
    requiring([commandNamed('scan'), commandNamed('del')], deletePrefixRoute()),
    requiring([ACTIONS.debug, ACTIONS.status], supportBundleRoute()),
  ];
}

/**
 * Checks the permissions before the route runs, so that an unauthorized user can't tie up the node. Each call that the
 * operation makes is checked as well.
 */
function requiring(permissions: readonly Action[], route: Route): Route {
  const names = permissions.map((action) => `+${action.name}`).join(', ');
  return {
    ...route,
    description: `${route.description} Requires the permissions ${names}, and permission for each operation that it performs.`,
    serve(call) {
      for (const action of permissions) demand(call.session, action);
      return route.serve(call);
    },
  };
}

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

const abortRestoreRoute = (): Route =>
  defineRoute({
    method: 'POST',
    path: `${ADMIN_PATH}restore/abort`,
    id: 'abortRestore',
    tag: 'Data',
    summary: 'Abort an unfinished restore',
    description:
      'If the restore was into a new cluster, that cluster is emptied and accepts requests again. If it used `--into`, the keys restored so far are kept.',
    body: object({}, { dryRun: flag('Show what would be done, without changing anything.') }),
    responses: {
      200: {
        description: 'The result.',
        body: object({ aborted: text('The ID of the backup whose restore was aborted.').nullable() }),
      },
    },
    async serve(call) {
      const { runOperation, abortRestore } = await import('../operations.js');
      const { dryRun = false } = call.body;
      const { aborted } = await runOperation(call, TIMEOUTS_MS.backup, (admin) =>
        abortRestore(admin, { dryRun }),
      );
      return jsonResponse({ aborted });
    },
  });

const promoteRoute = (): Route =>
  defineRoute({
    method: 'POST',
    path: `${ADMIN_PATH}promote`,
    id: 'promote',
    tag: 'Data',
    summary: 'Stop following another cluster, or end an unfinished import, and allow writes',
    description:
      'Waits until `quorate follow` or `quorate import --follow` has copied all writes from the source.',
    body: object(
      {},
      {
        force: flag('Do not wait for the copy to catch up. Writes that have not been copied yet are lost.'),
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
    async serve(call) {
      const { runOperation, promote } = await import('../operations.js');
      const { force, timeoutMs = TIMEOUTS_MS.promotion } = call.body;
      const { summary } = await runOperation(call, timeoutMs, (admin) =>
        promote(admin, { force }, ignoreProgress),
      );
      return jsonResponse(summary);
    },
  });

const deletePrefixRoute = (): Route =>
  defineRoute({
    method: 'DELETE',
    path: '/v1/keys',
    id: 'deletePrefix',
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
    async serve(call) {
      const { runOperation } = await import('../operations.js');
      const deleted = await runOperation(call, TIMEOUTS_MS.copy, (admin) =>
        withCache(admin, (cache) => cache.deletePrefix(call.query.prefix)),
      );
      return jsonResponse({ deleted });
    },
  });

function supportBundleRoute(): Route {
  /** The users for whom a bundle is being collected. Each gets one at a time, because a bundle is built in memory. */
  const collecting = new Set<string>();
  return {
    method: 'GET',
    path: `${ADMIN_PATH}support-bundle`,
    id: 'supportBundle',
    tag: 'Administration',
    summary: 'Download settings, logs, metrics, events and findings of all nodes in one file',
    description:
      'The file is the same as the one that `quorate support-bundle` writes. A node collects one bundle at a time per user, and rejects an additional request with 409.',
    responses: { 200: { description: 'A compressed tar archive.', body: 'gzip' } },
    async serve(call) {
      const { diagnostics } = call.deps;
      const user = call.session.login.principal.name;
      if (diagnostics === undefined)
        throw new QuorateError('REJECTED', "an embedded node can't create a support bundle: use the CLI");
      if (collecting.has(user))
        throw new QuorateError('REJECTED', `this node is already collecting a bundle for user ${user}`);
      collecting.add(user);
      try {
        const { runOperation, collectSupportBundle } = await import('../operations.js');
        const { files } = await runOperation(call, BUNDLE_CALL_MS, (admin) =>
          collectSupportBundle(admin, ignoreProgress),
        );
        const body = await new Promise<Uint8Array | Error>((resolve) =>
          diagnostics.packArchive(files, resolve),
        );
        if (!(body instanceof Uint8Array)) throw body;
        const headers = { 'content-disposition': 'attachment; filename="quorate-support.tar.gz"' };
        return { status: 200, contentType: FILE_TYPES.gzip, body, headers };
      } finally {
        collecting.delete(user);
      }
    },
  };
}
