// Package cluster may be imported only by node.
package cluster

const Name = "cluster"
