package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/move/transfer"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// Start implements moves.Service. The administrator's token is used only during the call, and is never stored.
func (s *Service) Start(ctx context.Context, login mail.Login, r wire.StartMove, by string) (plan wire.MovePlan, err error) {
	if r.URL, err = parseURL(r.URL); err != nil {
		return plan, err
	}
	if r.Token = strings.TrimSpace(r.Token); r.Token == "" || strings.ContainsFunc(r.Token, func(c rune) bool { return c <= ' ' || c > '~' }) {
		return plan, mail.Fail(mail.Invalid, "the token must be one word: the destination's API token itself, not a line of its api.token_file")
	}
	protocol, err := s.deps.Cluster.CommonProtocol()
	if err != nil {
		return plan, err
	}
	if protocol < machine.PreviousProtocol {
		return plan, mail.Failf(mail.Conflict, "this cluster has protocol version %d, and a move needs %d; "+
			"accounts can move once all nodes of this cluster have been upgraded", protocol, machine.PreviousProtocol)
	}
	o, err := s.moves().Outgoing(login)
	if err == nil && !r.DryRun {
		err = s.checkOwner(ctx, o)
	}
	switch {
	case err != nil:
	case o.IsActive():
		plan = wire.MovePlan{Login: login, URL: r.URL, Cluster: o.To.Cluster}
		err = s.resume(ctx, o, r, by)
	default:
		if plan, err = s.plan(ctx, login, r); err != nil || r.DryRun {
			return plan, err
		}
		if current, _ := s.deps.Cluster.CommonProtocol(); current != protocol { // the destination has checked the earlier one
			return plan, mail.Fail(mail.Conflict, "this cluster's protocol version has just changed; try again")
		}
		err = s.begin(ctx, plan, r, by)
	}
	if err != nil {
		return plan, err
	}
	m, err := s.Get(login)
	plan.Move = &m
	return plan, err
}

// callAsAdmin performs a step with the token in r.
func (s *Service) callAsAdmin(ctx context.Context, r wire.StartMove, cluster, step string, login mail.Login, req request) (reply, error) {
	account, err := s.moves().Candidate(login)
	if err != nil {
		return reply{}, err
	}
	p, err := s.connect(move.Peer{URL: r.URL, Cluster: cluster}, r.CA, r.Token)
	if err != nil {
		return reply{}, err
	}
	defer p.close()
	req.Account, req.From = &account, s.clusterID()
	out, err := p.call(ctx, step, req)
	return out, explainPeerError(err)
}

// explainPeerError adds advice to an error from the destination. It changes the kind, which callers would otherwise
// attribute to this cluster.
func explainPeerError(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	switch kind, cause := mail.KindOf(err), move.CauseOf(err); {
	case kind == mail.Exists:
		return err
	case kind == mail.NotFound && !cause.IsDisconnected():
		text += "; check that the URL leads to api.address, and that the destination runs release 1.2.0 or later"
	case kind == mail.Denied && !isCertificateError(err) && cause != move.CauseOtherCluster:
		text += "; use a token of the destination with scope admin and without an account"
	}
	return mail.Fail(mail.Conflict, text)
}

// plan describes a move, and asks the destination what is in its way.
func (s *Service) plan(ctx context.Context, login mail.Login, r wire.StartMove) (wire.MovePlan, error) {
	p, err := s.source.Plan(ctx, login)
	if err != nil {
		return wire.MovePlan{}, err
	}
	req := request{Plan: &p}
	if claim, err := s.moves().Claim(login); err == nil { // without one, the destination reports an account that it has as a conflict
		req.Claim = &claim
	}
	checked, err := s.callAsAdmin(ctx, r, "", stepCheck, login, req)
	if err != nil {
		return wire.MovePlan{}, err
	}
	if checked.Phase == move.Opened {
		p.Notes = []string{"The destination already serves this customer, so no settings, domains, folders or history move.",
			"It gets the messages that it lacks as new mail, and this cluster keeps no copy."}
	}
	return wire.MovePlan{Login: login, URL: r.URL, Cluster: checked.Cluster, Domains: p.Account.Names.Domains, Contents: contents(&p), Bytes: p.Bodies.Bytes,
		Notes: slices.Concat(p.Notes, checked.Findings.Notes), Conflicts: slices.Concat(p.Problems, checked.Findings.Problems)}, nil
}

func contents(p *transfer.Plan) []wire.MoveCount {
	counts := []wire.MoveCount{
		{Kind: "queue", Count: p.Queue.Messages}, {Kind: "mailbox", Count: p.Mailbox.Messages}, {Kind: "quarantine", Count: p.Quarantine.Messages},
		{Kind: "trash", Count: p.Deleted.Messages}, {Kind: "history", Count: p.History}, {Kind: "aliases", Count: int64(len(p.Account.Names.Aliases))},
	}
	if n := len(p.Account.Names.Mailboxes); n > 0 {
		counts = append(counts, wire.MoveCount{Kind: "user mailboxes", Count: int64(n)})
	}
	return counts
}

func (s *Service) begin(ctx context.Context, plan wire.MovePlan, r wire.StartMove, by string) error {
	if len(plan.Conflicts) > 0 {
		return mail.Failf(mail.Conflict, "account %s cannot move, and nothing was changed: %s", plan.Login, strings.Join(plan.Conflicts, "; "))
	}
	running, err := s.countRunning()
	if err != nil || running >= maxRunningMoves {
		return cmp.Or[error](err, mail.Failf(mail.Limit, "%d accounts are already moving; wait until some have finished", running))
	}
	c := move.Begin{Login: plan.Login, ID: move.ID(s.randomText(idBytes)), To: move.Peer{URL: r.URL, Cluster: plan.Cluster},
		Secret: move.Secret(s.randomText(secretBytes)), Grace: time.Duration(r.KeepSeconds) * time.Second, By: by}
	if err := command.Do(ctx, s.deps.Cluster, c); err != nil {
		return err
	}
	err = s.resume(ctx, &move.Outgoing{Ref: c.Ref, Phase: move.Copying, To: c.To, Secret: c.Secret, By: by}, r, by)
	switch {
	case mail.KindOf(err) == mail.Exists: // a name was taken after the check
		return errors.Join(err, command.Do(ctx, s.deps.Cluster, move.Abort{Ref: c.Ref, By: by}))
	case err != nil:
		return fmt.Errorf("%w; the account is still served here; repeat the command, or use --cancel", err)
	}
	return nil
}

func (s *Service) countRunning() (n int, err error) {
	for o := range s.moves().ActiveOutgoing(&err) {
		if o.IsRunning() {
			n++
		}
	}
	return n, err
}

// resume makes sure that the destination knows a move, and hands the move to the leader with the URL and CA in r.
func (s *Service) resume(ctx context.Context, o *move.Outgoing, r wire.StartMove, by string) error {
	record, err := s.moves().Job(o.Ref)
	if err != nil || r.DryRun {
		return err
	}
	if record != nil && r.CA == "" && r.URL == o.To.URL {
		if o.Cause().IsDisconnected() || record.Progress.Cause().IsDisconnected() {
			r.CA = record.CA // the connection works
		}
	}
	var out reply
	if o.IsRunning() {
		out, err = s.callAsAdmin(ctx, r, o.To.Cluster, stepBegin, o.Login, request{ID: o.ID, SecretHash: o.Secret.Hash()})
	} else if err = s.probe(ctx, o, route{r.URL, r.CA}); err == nil {
		out, err = s.callWithCredential(ctx, o, move.Peer{URL: r.URL}, r.CA, stepOutcome, request{})
	}
	c := move.StartJob{Ref: o.Ref, URL: r.URL, CA: r.CA, By: by}
	if err != nil || out.Phase == move.Opened {
		switch reconnected, reconnectErr := s.reconnect(ctx, o, r); {
		case reconnectErr == nil:
			out, c.Cluster, err = reconnected, reconnected.Cluster, nil
		case err != nil && !o.IsRunning():
			return mail.Failf(mail.Conflict, "account %s has moved to %s, and can move on only from there; its mail cannot be forwarded to %s: %v; if the destination has lost the account permanently, %s",
				o.Login, o.To, r.URL, reconnectErr, reopenAdvice(o))
		case err != nil && record != nil:
			return fmt.Errorf("%w; if the destination was restored or replaced, run %s", err, commandLine(o.Login, "--cancel --force"))
		}
	}
	if c.Hosts = out.Hosts; err == nil {
		err = command.Do(ctx, s.deps.Cluster, c)
	}
	if err == nil && o.IsRunning() { // the job could not learn an outcome whose credential was revoked
		err = s.settle(ctx, o, out.Phase, by)
	}
	return ignoreDecided(err)
}

// reconnect registers a move's credential at a cluster that already serves the same customer.
func (s *Service) reconnect(ctx context.Context, o *move.Outgoing, r wire.StartMove) (reply, error) {
	claim, err := s.moves().Claim(o.Login)
	if err != nil {
		return reply{}, err
	}
	return s.callAsAdmin(ctx, r, "", stepReconnect, o.Login, request{ID: o.ID, SecretHash: o.Secret.Hash(), Claim: &claim})
}

func ignoreDecided(err error) error {
	if errors.Is(err, errDecided) {
		return nil
	}
	return err
}

func (s *Service) callWithCredential(ctx context.Context, o *move.Outgoing, to move.Peer, ca, step string, r request) (reply, error) {
	p, err := s.connect(to, ca, credential(o))
	if err != nil {
		return reply{}, err
	}
	defer p.close()
	return p.call(ctx, step, r)
}
