package api

import (
	"context"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func (s *Server) registerStatus(a huma.API) {
	register(a, needs(ifCan, call("GET", "/status", "status", "status", "Get the node's health and totals", ScopeRead)), s.status)
}

func (s *Server) status(ctx context.Context, _ *struct{}) (*body[wire.Status], error) {
	out := wire.Status{Node: s.deps.Name, Version: s.deps.Version, Started: s.started.UTC(), Reasons: s.deps.NotReady(), Warnings: s.deps.Warnings(), Leader: s.deps.Leader()}
	out.Ready = len(out.Reasons) == 0
	if s.deps.Encryption != nil {
		out.Encryption = s.deps.Encryption()
	}
	if s.deps.Confined != nil {
		out.Confinement = s.deps.Confined()
	}
	if err := lagOf(ctx); err != nil {
		out.Warnings = append(out.Warnings, "this node's data may be stale: "+err.Error())
	}
	now := s.deps.Node.Now()
	rules, err := s.deps.Node.Spool().Suspensions()
	if err != nil {
		return nil, err
	}
	for q := range s.allQueues("", &err) {
		if q.Messages == 0 || q.Name.IsQuarantine() {
			continue
		}
		out.Queues++
		out.Messages += q.Messages
		out.Bytes += q.Bytes
		if q.Name.IsMailbox() {
			out.Mailboxes++
			out.MailboxMessages += q.Messages
			out.MailboxBytes += q.Bytes
		}
		if q.Failing {
			out.Failing++
		}
		if q.Claim != nil && q.Claim.Until > now {
			out.Active++
		}
		if q.Hold != nil {
			out.Held++
		}
		held, herr := s.heldIn(&q, rules, now)
		if herr != nil {
			return nil, herr
		}
		out.HeldMessages += held
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	err = nil
	for range s.deps.Node.Spool().Troubles(&err) {
		out.Refused++
	}
	if err != nil {
		return nil, err
	}
	sweep, err := s.deps.Node.Spool().LastSweep()
	if err != nil {
		return nil, err
	}
	out.Sweep = sweep.Std()
	dormant, err := s.dormantListWarnings()
	if passable(err) != nil {
		return nil, err
	}
	out.Warnings = append(append(out.Warnings, dormant...), s.formerTokenWarnings()...)
	err = s.addRules(&out)
	return &body[wire.Status]{out}, err
}

// addRules warns of mail that nobody will deliver unless somebody sees to it.
func (s *Server) addRules(out *wire.Status) error {
	all, damaged, err := s.allRules("")
	if out.Rules = all; damaged != nil {
		out.Warnings = append(out.Warnings, damaged.Error())
	}
	for i := range all {
		if all[i].Forgotten() {
			found, advice := forgotten(&all[i])
			out.Warnings = append(out.Warnings, found+": "+advice)
		}
	}
	return err
}

// heldIn counts the messages of a queue that are held, as a list of them would.
func (s *Server) heldIn(q *spool.Queue, rules suspensions, now mail.Time) (int64, error) {
	switch {
	case !q.Name.Pushed():
		return 0, nil
	case inForce(q.Hold, now) || rules.of(q.Name, now) != nil:
		return q.Messages, nil
	case q.Held == 0:
		return 0, nil
	}
	// Some of these holds may be over; then the row has not heard of it yet.
	var err error
	held := int64(0)
	for a := range agesOf(s.arrivals(q.Name, true, false, &err), now) {
		held = a.held
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return held, err
}
