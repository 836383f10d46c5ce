//go:build bsmtpd_next

package cluster

import (
	"context"

	"bsmtpd/cluster/machine"
)

// Next proposes the command that only the build with this tag knows: see machine.Next.
func (n *Node) Next(ctx context.Context, text string) error {
	_, err := propose[machine.None](ctx, &n.proposer, machine.Next{Text: text}, nil)
	return err
}
