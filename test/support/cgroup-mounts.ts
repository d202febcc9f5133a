/** Builds the text of /proc/self/mountinfo for tests of cgroups. */

/** Without `controllers`, the mount is one of cgroups v2. */
export function cgroupMount(directory: string, controllers?: string, root = '/'): string {
  const filesystem = controllers === undefined ? 'cgroup2 cgroup2 rw' : `cgroup cgroup rw,${controllers}`;
  return `37 36 0:33 ${root} ${directory} rw,relatime shared:9 - ${filesystem}\n`;
}

/** Both versions, each in its usual place. */
export const USUAL_MOUNTS = {
  '/proc/self/mountinfo':
    cgroupMount('/sys/fs/cgroup') +
    cgroupMount('/sys/fs/cgroup/cpu', 'cpu,cpuacct') +
    cgroupMount('/sys/fs/cgroup/memory', 'memory'),
};
