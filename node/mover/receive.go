package mover

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"bsmtpd/account/move"
	"bsmtpd/cluster/move/transfer"
	"bsmtpd/internal/command"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
)

// This file is the destination's side of the protocol.

var errUnknownMove = mail.Fail(mail.Denied, "this cluster does not know the move").WithCode(mail.CodeMoveUnknown)

// Authenticate returns the name under which the holder of a move's credential is audited.
func (s *Service) Authenticate(token string) (string, error) {
	in, err := s.authenticate(token)
	if err != nil {
		return "", err
	}
	return in.By, nil
}

func (s *Service) authenticate(token string) (*move.Incoming, error) {
	ref, secret, ok := parseCredential(token)
	if !ok {
		return nil, errUnknownMove
	}
	in, err := s.moves().Incoming(ref)
	switch {
	case err != nil || in.HasSecret(secret):
		return in, err
	case in.IsIntact() && !in.AcceptsMail():
		return nil, move.ErrRevoked(mail.Denied, ref)
	}
	return nil, errUnknownMove
}

// recordContact records now and then that the source of a move is in contact. A failure must not stop the request.
func (s *Service) recordContact(ctx context.Context, in *move.Incoming) {
	if s.deps.Cluster.Now().Sub(in.Heard) > contactInterval {
		_ = command.Do(ctx, s.deps.Cluster, move.Contact{Ref: in.Ref})
	}
}

// Receive performs a step for the source. token is the move's credential, or empty for an administrator.
func (s *Service) Receive(ctx context.Context, step, token string, body io.Reader, by string) ([]byte, error) {
	if s.deps.Cluster.IsTestCopy() { // its replies would make a source delete mail
		return nil, mail.Fail(mail.Unavailable, "this server is a test copy, which takes part in no move")
	}
	var out reply
	var err error
	if token == "" {
		out, err = s.receiveFromAdmin(ctx, step, body, by)
	} else {
		var in *move.Incoming
		if in, err = s.authenticate(token); err != nil {
			return nil, err
		}
		if in.Heard != 0 {
			s.recordContact(ctx, in)
		}
		if step == stepForward && s.deps.ReceiveForwarded != nil {
			return s.deps.ReceiveForwarded(ctx, in.Ref, body)
		}
		out, err = s.receiveFromSource(ctx, step, in, body)
	}
	if err != nil {
		return nil, err
	}
	out.Cluster = s.clusterID()
	return json.Marshal(out)
}

// readRequest decodes a request, and refuses one that is meant for another cluster. That does not apply to a move that
// has opened the account, because a copy of the destination can only repeat that outcome. in may be nil.
func (s *Service) readRequest(body io.Reader, in *move.Incoming) (r request, err error) {
	if err := json.NewDecoder(io.LimitReader(body, maxMessageBytes)).Decode(&r); err != nil {
		return r, mail.Fail(mail.Invalid, "cannot read the request: "+err.Error())
	}
	if r.Cluster != "" && r.Cluster != s.clusterID() && !in.AcceptsMail() {
		text := fmt.Sprintf("the URL leads to another cluster (%s) than when the move began (%.64s)", s.clusterID(), r.Cluster)
		return r, mail.Fail(mail.Denied, text).WithCode(mail.CodeMoveOtherCluster)
	}
	return r, nil
}

func invalidStep(step string) error {
	return mail.Failf(mail.Invalid, "the request %q is unknown or incomplete; run the same release in both clusters", step)
}

func (s *Service) receiveFromAdmin(ctx context.Context, step string, body io.Reader, by string) (out reply, err error) {
	r, err := s.readRequest(body, nil)
	switch {
	case err != nil:
	case r.From == s.clusterID():
		err = mail.Fail(mail.Invalid, "the URL leads to this cluster, which has the account already")
	case step == stepCheck && r.Plan != nil:
		out, err = s.check(ctx, r.Plan, r.Claim)
	case step == stepReconnect && r.Account != nil && r.Claim != nil:
		out.Phase = move.Opened
		err = command.Do(ctx, s.deps.Cluster, move.Reconnect{ID: r.ID, Account: *r.Account, Claim: *r.Claim, From: move.Peer{Cluster: r.From}, SecretHash: r.SecretHash, By: by})
	case step == stepBegin && r.Account != nil:
		out, err = s.reserve(ctx, move.Reserve{ID: r.ID, Account: *r.Account, From: move.Peer{Cluster: r.From}, SecretHash: r.SecretHash, By: by})
	default:
		err = invalidStep(step)
	}
	out.Hosts = s.deps.Hosts()
	return out, err
}

func (s *Service) receiveFromSource(ctx context.Context, step string, in *move.Incoming, body io.Reader) (out reply, err error) {
	switch step {
	case stepBodies:
		if err := s.deps.CheckSpace(); err != nil {
			return out, err
		}
		return out, s.destination.StageBodies(ctx, in.Ref, body)
	case stepRecords:
		batch, err := io.ReadAll(io.LimitReader(body, transfer.MaxBatchBytes+1))
		if err != nil {
			return out, err
		}
		return out, s.destination.StageRecords(ctx, in.Ref, batch)
	}
	r, err := s.readRequest(body, in)
	switch {
	case err != nil:
	case step == stepOutcome:
		out.Phase, out.Hosts = in.Phase, s.deps.Hosts()
	case step == stepReserve && r.Account != nil && r.Account.Names.Login == in.Login:
		out, err = s.reserve(ctx, move.Reserve{ID: in.ID, Account: *r.Account, Final: r.Final, By: in.By})
		if out.Sealed = in.Imported; r.Probes && in.Heard == 0 {
			s.recordContact(ctx, in)
		}
	case step == stepMarker:
		out, err = s.receiveMarker(ctx, in, r)
	case step == stepMissing:
		out.Bodies, err = s.destination.Missing(in.Ref, r.Bodies)
	case step == stepVerify && r.Manifest != nil:
		err = s.destination.Verify(ctx, in.Ref, *r.Manifest)
	case step == stepOpen:
		out.Phase, err = command.Propose(ctx, s.deps.Cluster, move.Open{Ref: in.Ref, By: in.By})
		concurrent.Signal(s.cleanupDue)
	case step == stepCancel && r.MayLackMail && s.hasVerifiedMail(in):
		err = mail.Fail(mail.Conflict, "it keeps its complete copy of the account's mail, which may be newer than the source's; "+verifiedCopyAdvice(in.Login, "there"))
	case step == stepCancel:
		out.Phase, err = command.Propose(ctx, s.deps.Cluster, move.Cancel{Ref: in.Ref, By: in.By})
		concurrent.Signal(s.cleanupDue)
	default:
		err = invalidStep(step)
	}
	return out, err
}

// check returns what prevents an account from moving here, and what the operator should know. The phase is
// Opened if this cluster already serves the customer. claim may be nil.
func (s *Service) check(ctx context.Context, plan *transfer.Plan, claim *move.Claim) (reply, error) {
	var claimErr error
	if claim != nil {
		if claimErr = s.moves().CheckClaim(&plan.Account, *claim); claimErr == nil {
			return reply{Phase: move.Opened}, nil
		}
	}
	staged, err := s.moves().Staged(plan.Login)
	if err == nil && staged != nil && staged.Phase == move.Canceled && !staged.Purged {
		err = s.destination.Finish(ctx, staged.Ref)
	}
	if err != nil {
		return reply{}, err
	}
	findings, err := s.destination.Check(*plan)
	if staged != nil && s.hasVerifiedMail(staged) {
		findings.Problems = append(findings.Problems, "the destination has a complete copy of the account's mail from that move; "+verifiedCopyAdvice(staged.Login, "there"))
	} else if staged != nil && staged.Phase == move.Staging {
		findings.Problems = append(findings.Problems, fmt.Sprintf("if its source has given that move up, run at the destination: bsmtpd account move %s --cancel", staged.Login))
	} else if len(findings.Problems) > 0 && mail.KindOf(claimErr) == mail.Conflict {
		findings.Problems = append(findings.Problems, claimErr.Error())
	}
	if full := s.deps.CheckSpace(); full != nil {
		findings.Problems = append(findings.Problems, "the destination accepts no mail: "+full.Error())
	} else if free := s.deps.FreeBytes(); plan.Bodies.Bytes > free {
		findings.Notes = append(findings.Notes, fmt.Sprintf("the destination has only %s of free disk space", mail.Size(free)))
	}
	return reply{Findings: findings}, err
}

func (s *Service) reserve(ctx context.Context, c move.Reserve) (reply, error) {
	result, err := command.Propose(ctx, s.deps.Cluster, c)
	if err != nil {
		return reply{}, err
	}
	protocol, err := s.deps.Cluster.CommonProtocol()
	return reply{Phase: result.Phase, Ready: result.Ready, Protocol: protocol}, err
}

// CleanUp deletes the staged data that the opened and canceled incoming moves have left.
func (s *Service) CleanUp(ctx context.Context) error {
	refs, err := s.destination.Unfinished()
	for _, ref := range refs {
		if finishErr := s.destination.Finish(ctx, ref); err == nil {
			err = finishErr
		}
	}
	return err
}
