// Package netns provides private networks and disks for tests with real processes. A Network has one Namespace for
// each node, and the test process's own namespace represents all other hosts. The test process acts as the switch
// between them. A Link can therefore drop, delay or block packets in one direction, with no system support beyond
// namespaces and /dev/net/tun.
//
// Nothing has a system-wide name, and nothing outlives the test process. However it exits, the namespaces, network
// devices and mounts disappear with it, as do the processes in them.
package netns
