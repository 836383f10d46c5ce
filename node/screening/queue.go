// Package screening applies operator rules and makes mirror copies on every path by which mail enters a queue.
// [Queue] stands between the services that queue mail and the cluster. See doc/design/queue.md.
package screening

import (
	"context"
	"io"
	"time"

	"bsmtpd/account/mirror"
	"bsmtpd/cluster"
	"bsmtpd/filter/rulebook"
	"bsmtpd/filter/rulebook/enforce"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// Queue proposes mail to the cluster together with the rules that match it and its mirror copies.
type Queue struct {
	cluster *cluster.Node
	rules   *enforce.Enforcer
	mirror  func() *mirror.Service
}

// New returns a Queue. The mirror is supplied by a function because it resends mail through the Queue, and is
// therefore created later.
func New(cl *cluster.Node, rules *enforce.Enforcer, mirror func() *mirror.Service) *Queue {
	return &Queue{cluster: cl, rules: rules, mirror: mirror}
}

// StoreMessage stores new mail. It implements smtpd.Queue and pickup.Queue. body must also be an io.ReaderAt.
func (q *Queue) StoreMessage(ctx context.Context, m intake.Message, body io.Reader) (result spool.EnqueueResult, err error) {
	start := time.Now()
	if m.Rules, err = q.rules.CheckMessage(ctx, m.Mail, m.History, body); err != nil {
		return result, err
	}
	m.MirrorCopies = q.mirror().StageCopies(ctx, m.Mail, body)
	if deadline, ok := ctx.Deadline(); ok && len(m.MirrorCopies) > 0 { // copying does not count against the timeout
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), deadline.Sub(start))
		defer cancel()
	}
	return q.cluster.StoreMessage(ctx, m, body, func() (rulebook.Screening, error) {
		return q.rules.CheckMessage(ctx, m.Mail, m.History, body)
	})
}
