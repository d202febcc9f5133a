/** Goal: check complete message exchanges between replicas verbatim. Method: scripts in test/data/raft. */
import { testScripts } from '../../../support/script-file.js';
import { RaftScript } from '../../../support/raft/script.js';

testScripts('test/data/raft', () => {
  const script = new RaftScript();
  return (command) => script.run(command);
});
