// Package netns makes networks and disks of its own for tests with real processes:
// one network namespace for each node, one for all the rest of the world, and a
// switch between them that this process is itself. So packets between any two are
// lost, late or cut in one direction alone without any help of the system but
// namespaces and /dev/net/tun. Nothing of it has a name in the system, and nothing
// outlives the process: namespaces, network devices, mounts and the processes in
// them end with it, however it ends.
package netns
