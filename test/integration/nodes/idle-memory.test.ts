/** The built program returns memory when it is idle. The bundler once removed the call that starts the collection. */
import { it, onTestFinished } from 'vitest';

import { createNodes, Sandbox, until, type ServerNode } from '../../../chaos/processes/process-cluster.js';

it('an idle node shrinks its heap', async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  const flags = ['--single', '--shards', '1', '--memory-max', '4GiB'];
  const [node] = (await createNodes(sandbox, 1, flags)) as [ServerNode];
  // Without its memory reducer, V8 never shrinks the heap by itself.
  node.start(['sh', '-c', 'exec "$0" --trace-gc --no-memory-reducer "$@"']);
  await until(() => / \(reduce\) /.test(node.log()), 'a garbage collection shrinks the heap');
});
