/** Loaded into each node. On SIGUSR2, it collects garbage and logs how much memory is still in use. */
process.on('SIGUSR2', () => {
  // Buffers are freed after the collection that finds them.
  globalThis.gc();
  globalThis.gc();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  console.error(`memory in use: heap ${heapUsed} buffers ${arrayBuffers}`);
});
