package node

import (
	"bytes"
	"context"
	"io"
	"strings"

	"bsmtpd/cluster"
	"bsmtpd/spool"
)

// signNotice implements cluster.Options.SignNotice. It is a method because the signer is built after the cluster.
func (n *Node) signNotice(ctx context.Context, msg []byte) string {
	return n.outbound.SignNotice(ctx, msg)
}

// noticeQueue signs and queues notices that have no command of their own.
type noticeQueue struct {
	*cluster.Node
	sign func(ctx context.Context, msg []byte) string
}

func (n *Node) noticeQueue() noticeQueue { return noticeQueue{n.cluster, n.signNotice} }

// Enqueue is like cluster.Node.Enqueue, but prepends the provider's DKIM signature.
func (q noticeQueue) Enqueue(ctx context.Context, m spool.Enqueue, body io.Reader) (spool.EnqueueResult, error) {
	msg := make([]byte, m.Size)
	if _, err := io.ReadFull(body, msg); err != nil {
		return spool.EnqueueResult{}, err
	}
	signature := q.sign(ctx, msg)
	m.Size += int64(len(signature))
	return q.Node.Enqueue(ctx, m, io.MultiReader(strings.NewReader(signature), bytes.NewReader(msg)))
}

// composeBounce composes and signs the DSN for a message that was never queued. It quotes only the headers.
func (n *Node) composeBounce(pending spool.PendingDSN, original io.Reader) ([]byte, error) {
	dsn, err := n.bounce.ComposeUnqueued(pending, original)
	if err != nil {
		return nil, err
	}
	return append([]byte(n.signNotice(context.Background(), dsn.Body)), dsn.Body...), nil
}
