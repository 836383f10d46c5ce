package smtpd

import (
	"context"
	"io"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// maxCaseReplies limits the reply addresses of abuse cases in one transaction.
const maxCaseReplies = 20

// CaseReplies receives customers' replies to the notices of abuse cases. Package account/port25/enforcer implements
// it.
type CaseReplies interface {
	// MatchReplyAddress reports whether an address has the form of a reply address, and whether a case has it.
	MatchReplyAddress(to mail.Address) (hasForm, known bool, err error)
	// HandleReply attaches a message to the case that has the reply address to. It may be called again for a
	// retransmitted message. An error causes a 4xx reply.
	HandleReply(ctx context.Context, from, to mail.Address, message io.Reader) error
}

// matchCaseReply changes a recipient to the postmaster if it is the reply address of an abuse case. The case keeps
// only an excerpt, so the complete message is queued as ordinary mail. The postmaster is a local recipient, which
// the case's relay block does not affect.
func (s *session) matchCaseReply(to *mail.Recipient) *rejection {
	known, err := s.isReplyAddress(to.Address)
	if err != nil {
		return reject(reasonUnavailable, 451, mail.Status{4, 3, 0}, "<"+string(to.Address)+">: temporary lookup failure; try again later").withDetail("%v", err)
	}
	if !known {
		return nil
	}
	postmaster, err := s.localPostmaster()
	if err != nil {
		return toRejection(err)
	}
	if !slices.Contains(s.tx.caseReplies, to.Address) {
		if len(s.tx.caseReplies) >= maxCaseReplies {
			return needsSeparateTransaction()
		}
		s.tx.caseReplies = append(s.tx.caseReplies, to.Address)
	}
	if to.Original == "" { // DSNs must name the address that the sender used (RFC 3461 section 5.2.4)
		to.Original = to.Address.Typed()
	}
	to.Address, s.tx.casePostmaster = postmaster, postmaster
	return nil
}

// localPostmaster returns the postmaster's address. If smtpd.postmaster is in a remote domain, it returns postmaster
// at this server's hostname, whose mail goes to the fallback mailbox.
func (s *session) localPostmaster() (mail.Address, error) {
	to, err := s.parseRecipient("postmaster")
	if err != nil {
		return "", err
	}
	if d, err := s.srv.deps.Directory.Lookup(to); err == nil && d.Kind == directory.Unknown {
		return parseAddress("postmaster@"+s.cfg.Hostname, false)
	}
	return to, nil
}

// isReplyAddress reports whether a case has the reply address. It confirms a miss after catching up with the
// cluster, because the address would otherwise be rejected permanently.
func (s *session) isReplyAddress(to mail.Address) (bool, error) {
	cases, barrier := s.srv.deps.CaseReplies, s.srv.deps.Barrier
	if cases == nil {
		return false, nil
	}
	hasForm, known, err := cases.MatchReplyAddress(to)
	if !hasForm || known || err != nil || barrier == nil {
		return known, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.cfg.EnqueueTimeout)
	defer cancel()
	if err := barrier(ctx); err != nil {
		return false, err
	}
	_, known, err = cases.MatchReplyAddress(to)
	return known, err
}

// attachCaseReplies attaches the message to the cases to which it replies. It runs before the message is stored, so
// that a 250 reply covers both.
func (s *session) attachCaseReplies(ctx context.Context) *rejection {
	if len(s.tx.caseReplies) == 0 {
		return nil
	}
	if s.tx.recipientIndex(s.tx.casePostmaster) < 0 {
		return nil // the recipient was refused
	}
	for _, to := range s.tx.caseReplies {
		if err := s.srv.deps.CaseReplies.HandleReply(ctx, s.tx.env.From, to, s.tx.body.reader()); err != nil {
			return reject(reasonUnavailable, 451, mail.Status{4, 3, 0}, "cannot record the reply now; try again later").withDetail("%v", err)
		}
	}
	return nil
}
