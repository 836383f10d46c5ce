//go:build bsmtpd_next

package cluster

import (
	"context"

	"bsmtpd/cluster/machine"
)

// Next proposes a command that only builds with the bsmtpd_next tag support; see machine.Next.
func (n *Node) Next(ctx context.Context, text string) error {
	_, err := propose[machine.None](ctx, &n.proposer, machine.Next{Text: text}, nil)
	return err
}
