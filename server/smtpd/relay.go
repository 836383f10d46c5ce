package smtpd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// OutboundChecker checks customers' outbound mail and prepares it for sending. outbound.Checker implements it. A
// refusal is a *policy.Rejection; any other error is an internal failure and causes a 4xx reply.
type OutboundChecker interface {
	// LookupClient returns the registered customer server or relay network client at an IP address.
	LookupClient(netip.Addr) (relay.Client, bool, error)
	// LookupExclusiveClient is like LookupClient, but ignores an address that was registered by a one-time code.
	LookupExclusiveClient(netip.Addr) (relay.Client, bool, error)
	// CheckSender may reject a message at MAIL. size is the declared size, or 0 if unknown.
	CheckSender(ctx context.Context, env relay.Envelope, size int64) error
	// FollowsMX reports whether a recipient in a hosted domain is remote, because its MX hosts are elsewhere.
	FollowsMX(ctx context.Context, sender mail.Login, res *recipient.Result) bool
	// CheckRecipient may reject a remote recipient. env.To holds the remote recipients accepted so far.
	CheckRecipient(ctx context.Context, env relay.Envelope, to mail.Address) error
	// CheckAuthors may reject a message, whatever its recipients, for the addresses in its From and Sender headers.
	CheckAuthors(env relay.Envelope, open func() io.Reader) error
	// CheckMessage checks the complete message and returns how to send it, including the headers to add.
	CheckMessage(ctx context.Context, env relay.Envelope, msg policy.Message) (relay.OutboundResult, error)
}

// relayHandler is the policy of a submission listener. It lets customers send to remote domains and to each other.
// Other clients get the MX policy if sharedWithMX is set, and are rejected otherwise.
type relayHandler struct {
	mx           mxHandler
	outbound     OutboundChecker
	sharedWithMX bool // the address is also an MX address
}

var _ handler = relayHandler{}

// lookupClient returns the customer that may relay from an address on this listener. An address that was registered
// by a one-time code does not count on a port shared with the MX. It may be a shared smarthost, whose inbound mail
// from other senders must not be shown to that customer, or rejected because of them.
func (h relayHandler) lookupClient(a netip.Addr) (relay.Client, bool, error) {
	if h.sharedWithMX {
		return h.outbound.LookupExclusiveClient(a)
	}
	return h.outbound.LookupClient(a)
}

func (h relayHandler) connect(client netip.Addr) error {
	if _, registered, err := h.lookupClient(client); registered && err == nil {
		return nil
	}
	return h.mx.connect(client)
}

// identify returns the submitting customer, identified by AUTH or else by a registered IP address. It returns nil
// for other clients, and for an upstream MX host, whose mail is not a customer's own.
func (h relayHandler) identify(s *session) (*relay.Client, error) {
	if s.authClient != nil {
		return s.authClient, nil
	}
	if s.isUpstream() {
		return nil, nil
	}
	submitter, registered, err := h.lookupClient(s.client)
	if err != nil || !registered {
		return nil, err
	}
	return &submitter, nil
}

// mail checks the sender, and confirms a permanent rejection after catching up with the cluster. The customer's
// server may just have been registered or unblocked through another node.
func (h relayHandler) mail(s *session, env *mail.Envelope) error {
	return h.mx.confirmRejection(s, s.clientName, func() error { return h.beginMail(s, env) })
}

func (h relayHandler) beginMail(s *session, env *mail.Envelope) error {
	submitter, err := h.identify(s)
	if submitter != nil {
		if err := checkNotOccupied(s, submitter.Login); err != nil {
			return err
		}
	}
	s.tx.submitter = submitter
	switch {
	case err != nil:
		return asTemporary(err)
	case submitter == nil && h.sharedWithMX:
		return h.mx.mail(s, env)
	case submitter == nil:
		return h.mailUnregistered(s)
	}
	if s.tx.senderAccount, err = senderAccount(s.srv.deps.Directory, submitter.Login, env.From); err != nil {
		return asTemporary(err)
	}
	s.submitter.Store(submitter)
	s.trace.SetAccount(submitter.Login)
	// Mail between customers passes through the inbound filter, which identifies the sender by account instead of
	// IP address.
	v := s.clientInfo(env.From)
	v.Addr, v.Submitter = netip.AddrPort{}, submitter.Login
	s.tx.filter = h.mx.filter.Begin(v)
	if err := h.outbound.CheckSender(s.srv.checkCtx, h.envelope(s, env.From), s.tx.size); err != nil {
		return toRejection(asTemporary(err))
	}
	return nil
}

// checkNotOccupied defers a client that is identified only by a fixed address at which another customer is online. The
// reply is temporary, because the access network's events may be late or lost.
func checkNotOccupied(s *session, login mail.Login) error {
	if s.authClient != nil || s.srv.deps.IsOccupied == nil {
		return nil
	}
	isOccupied, err := s.srv.deps.IsOccupied(login, s.client)
	if err != nil || !isOccupied {
		return asTemporary(err)
	}
	text := fmt.Sprintf("%s is registered to another customer than the one who is online there; log in, or contact your provider", s.clientName)
	return reject(reasonRelay, 450, mail.Status{4, 7, 1}, text).withCause(policy.CauseNotAllowed)
}

// probeAddress can never belong to a customer. Its lookup reveals whether the directory is empty.
const probeAddress mail.Address = "nobody@nowhere.invalid"

// rejectUnauthenticated denies relay access to an unknown client. The reply is temporary if the directory is empty,
// because the server may have lost its data.
func (h relayHandler) rejectUnauthenticated(s *session) error {
	if d, err := h.mx.dir.Lookup(probeAddress); err != nil || d.DirectoryEmpty {
		return reject(reasonRelay, 451, mail.Status{4, 3, 0}, "no customers are configured yet; try again later").
			withCause(policy.CauseTempFailure)
	}
	return reject(reasonRelay, 554, mail.Status{5, 7, 1}, fmt.Sprintf("relay access denied: log in first, or ask your provider to register %s", s.clientName)).
		withCause(policy.CauseUnregistered)
}

// isOutboundOnly reports whether a customer's message has only remote recipients. Headers in this server's name are
// then left unchanged: they cannot mislead remote recipients, and the customer may be resending mail that was
// received here. A recipient in a hosted domain does not count as remote, because its mail may yet be queued locally.
func (s *session) isOutboundOnly() bool {
	if s.tx.submitter == nil || s.tx.mayReturn {
		return false
	}
	return !slices.ContainsFunc(s.tx.queues, func(q spool.QueueName) bool { return !q.IsOutbound() })
}

// envelope returns the outbound envelope, with the remote recipients accepted so far.
func (h relayHandler) envelope(s *session, from mail.Address) relay.Envelope {
	env := relay.Envelope{Client: *s.tx.submitter, From: from, Addr: s.client, Helo: s.helo}
	for i := range s.tx.to {
		if s.tx.isRemote(i) {
			env.To = append(env.To, s.tx.to[i].Address)
		}
	}
	return env
}

func (h relayHandler) rcpt(s *session, to mail.Address) (spool.QueueName, error) {
	if s.tx.submitter == nil {
		return h.rcptUnauthenticated(s, to)
	}
	res, err := h.mx.resolver(s).Locate(to)
	switch {
	case errors.As(err, new(*policy.Rejection)) || res.Returned: // an SRS address
		return h.mx.rcpt(s, to)
	case err != nil:
		return "", asTemporary(err)
	case res.Kind == directory.Unknown && !res.ForPostmaster:
	case h.followsMX(s, &res):
		s.tx.mayReturn = true
	case s.tx.tls == mail.TLSRequired:
		return "", requireTLSUnsupported(to)
	default:
		queue, err := h.mx.rcpt(s, to)
		if fwd := s.tx.forwards[to]; err == nil && fwd != nil && fwd.isSubmitters {
			err = asTemporary(h.outbound.CheckRecipient(s.srv.checkCtx, h.envelope(s, s.tx.env.From), to))
		}
		return queue, err
	}
	if err := h.outbound.CheckRecipient(s.srv.checkCtx, h.envelope(s, s.tx.env.From), to); err != nil {
		return "", asTemporary(err)
	}
	return spool.OutboundQueue(to.Domain()), nil
}

// followsMX reports whether a customer's mail for an address in a hosted domain is sent to that domain's MX hosts.
func (h relayHandler) followsMX(s *session, res *recipient.Result) bool {
	if !h.outbound.FollowsMX(s.srv.checkCtx, s.tx.submitter.Login, res) {
		return false
	}
	if res.Kind == directory.Customer {
		return true
	}
	_, _, err := h.mx.resolveRecipient(s, res.Address) // the provider address may just have been added through another node
	var rej *rejection
	return errors.As(err, &rej) && !rej.Temporary()
}

// rcptUnauthenticated applies the MX policy to a recipient from an unknown client, or denies it on a listener that
// is only for customers. Confirming a relay denial brings this node up to date. If the client is then recognized as a
// customer's server, it gets a temporary failure instead.
func (h relayHandler) rcptUnauthenticated(s *session, to mail.Address) (queue spool.QueueName, err error) {
	if h.sharedWithMX {
		queue, err = h.mx.rcpt(s, to)
	} else { // the client has a pending request; see mailUnregistered
		err = h.mx.confirmRejection(s, s.clientName, func() error { return h.rejectUnauthenticated(s) })
	}
	var rej *rejection
	if !errors.As(err, &rej) || rej.reason != reasonRelay {
		return queue, err
	}
	if submitter, serr := h.identify(s); submitter != nil || serr != nil {
		return "", reject(reasonUnavailable, 451, mail.Status{4, 3, 0}, fmt.Sprintf("%s: you were only just recognized as a customer; send the message again", s.clientName))
	}
	if _, registered, err := h.outbound.LookupClient(s.client); (registered || err != nil) && !s.isUpstream() { // see lookupClient
		return "", reject(reasonRelay, 454, mail.Status{4, 7, 1}, fmt.Sprintf("<%s>: relay access denied on this port; use the submission port, or log in", to)).
			withCause(policy.CauseRelayDenied)
	}
	if rej.Code == 554 && s.isTooWeakForAuth() {
		rej.Text += "; " + tlsTooWeakForAuth().Text
		return "", rej
	}
	return queue, err
}

func (h relayHandler) data(s *session) (routedMessage, error) {
	if s.tx.submitter == nil {
		return h.mx.data(s)
	}
	if err := h.checkLoop(s); err != nil {
		return routedMessage{}, err
	}
	env := h.envelope(s, s.tx.env.From)
	if err := h.outbound.CheckAuthors(env, func() io.Reader { return s.tx.body.reader() }); err != nil {
		return routedMessage{}, err
	}
	copiesAuthor := s.inboxSubmission() != nil
	if len(env.To) == 0 && copiesAuthor { // the author's copy skips the inbound filter, so it needs the outbound checks
		env.To = []mail.Address{env.From}
	}
	if len(env.To) == 0 {
		return h.mx.data(s)
	}
	var submission *relay.Submission
	outcomes := make([]policy.Outcome, len(s.tx.to))
	err := s.scanMessage(func(ctx context.Context, m *scannedMessage) error {
		msg := policy.Message{Open: m.open, Size: m.size, OwnHeaders: 1}
		result, err := h.outbound.CheckMessage(ctx, env, msg)
		if err != nil {
			return err
		}
		submission = &result.Submission
		sender, err := h.envelopeSender(s, result.UnroutableSender, msg)
		if err != nil {
			return err
		}
		if err := h.mx.filterMessage(ctx, s, msg, outcomes); err != nil {
			return err
		}
		s.tx.setSubmitted(spool.Copy{PrependHeaders: result.PrependHeaders, TLS: s.tx.tlsRequirement(result.TLS), From: sender.From,
			OriginalFrom: sender.Original, Sender: &spool.Sender{Login: env.Client.Login, Server: env.Client.Server}}, sender.SuppressDSN)
		return nil
	})
	if err != nil {
		return routedMessage{}, err
	}
	routed, err := s.tx.routeRecipients(outcomes)
	routed.submission = submission
	if err == nil && copiesAuthor {
		s.tx.addAuthorCopy(&routed)
	}
	return routed, err
}

// envelopeSender returns the envelope sender of the outbound copies; zero if it stays unchanged.
func (h relayHandler) envelopeSender(s *session, unreachable bool, msg policy.Message) (relay.ForwardSender, error) {
	from, login := s.tx.env.From, s.tx.submitter.Login
	sender, err := h.mx.forwarder.SubmissionSender(from, login, unreachable, msg)
	switch {
	case err != nil && unreachable: // a domain that does not exist passes no SPF check
		s.srv.log.Warn("sending a message with an undeliverable sender address", "from", string(from), "account", string(login), "error", err)
		return relay.ForwardSender{}, nil
	case sender.NoSender:
		return sender, noSenderRejection()
	}
	return sender, err
}

// Limits on the passes of one message through this server to the customer who submits it.
const (
	maxPassesPerRecipient = 2 // a customer may have two servers
	maxOwnHops            = 8 // ends the loops whose recipients change, or are not named in the Received headers
)

// checkLoop rejects a message that loops between a customer's server and this relay. That happens if the server
// relays mail for unknown recipients in its own domain, which is then pushed back to it. A message that returns for a
// different recipient, as in a split domain, is no loop.
func (h relayHandler) checkLoop(s *session) error {
	t := &s.tx
	if len(t.header.ownHops) < maxPassesPerRecipient {
		return nil
	}
	pushed := slices.Index(t.queues, spool.AccountQueue(t.submitter.Login))
	if pushed < 0 {
		return nil
	}
	to := t.to[pushed].Address
	isNew := func(r mail.Recipient) bool { return t.header.passesFor(r.Address) < maxPassesPerRecipient }
	switch {
	case !slices.ContainsFunc(t.to, isNew):
		return reject(reasonLoop, 554, mail.Status{5, 4, 6}, fmt.Sprintf(
			"<%s>: mail loop: your server sends this message back to us because it treats %s as an \"internal relay\" domain; "+
				"make the domain authoritative there, or add the recipient", to, to.Domain()))
	case len(t.header.ownHops) >= maxOwnHops:
		return reject(reasonLoop, 554, mail.Status{5, 4, 6}, fmt.Sprintf("mail loop detected: more than %d hops through this server", maxOwnHops))
	}
	return nil
}
