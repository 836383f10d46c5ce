// Package chaos tests a cluster of the built program under injected faults. Each node has its own network
// namespace, IP address and disk. Nodes are killed, stopped, partitioned and slowed down, and their disks are
// filled, while simulated senders and customers record all mail in a harness.Ledger. At the end, no acknowledged
// message may be lost, every duplicate must be explained by a fault, and all replicas must have identical state.
//
// The main types are fixture, node and faultType. The tests require Linux and permission to create namespaces.
package chaos
