package screening

import (
	"context"

	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Reassign implements api.Node. The new owner's rules and mirror apply to the moved mail.
func (q *Queue) Reassign(ctx context.Context, c spool.Reassign) (spool.ReassignResult, error) {
	d, err := q.cluster.Directory().Domain(c.Domain)
	if err != nil {
		return spool.ReassignResult{}, err
	}
	inMailbox, err := q.cluster.Directory().HasOneMailbox(d)
	if err != nil {
		return spool.ReassignResult{}, err
	}
	to := spool.InboundQueue(c.To, inMailbox)
	command := machine.MirroredReassign{Reassign: c}
	moved := make([]*spool.Message, len(c.IDs)) // as each message will be queued
	for i, id := range c.IDs {
		msg, ok, err := q.cluster.Spool().Message(c.From, id)
		if err != nil && !mail.IsUndecodable(err) {
			return spool.ReassignResult{}, err
		}
		if err != nil || !ok {
			continue
		}
		target := spool.Target{Queue: to, To: msg.ReassignableRecipients(c.Domain, q.cluster.Spool().HostedName)}
		copies, err := q.mirror().StageForRelease(ctx, spool.Item{Queue: c.From, ID: id}, []spool.Target{target}, []spool.Copy{{PrependHeaders: msg.PrependHeaders, SkipBytes: msg.SkipBytes}})
		if err != nil {
			return spool.ReassignResult{}, err
		}
		for _, mirrorCopy := range copies {
			mirrorCopy.Target = i
			command.Copies = append(command.Copies, mirrorCopy)
		}
		msg.Queue, msg.To = to, nil
		for _, r := range target.To {
			msg.To = append(msg.To, spool.Recipient{Address: r.Address})
		}
		moved[i] = &msg
	}
	return q.cluster.ScreenedReassign(ctx, command, func() (rulebook.Screening, error) {
		return q.rules.ScreenStored(len(moved), func(i int) (*spool.Message, error) { return moved[i], nil })
	})
}
