package machine

import (
	"bytes"
	"context"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/move/records"
	"bsmtpd/cluster/move/transfer"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// A move needs two state machines, so a script covers its commands instead of the random simulation. The recordings
// include the logs of both sides.
func TestTheScriptedMovesUseEveryMoveCommand(t *testing.T) {
	missing := kindsBetween(t, 390, 419)
	for _, side := range runMoves() {
		for _, kind := range side.kinds {
			delete(missing, uint64(kind))
		}
		_, err := side.spool().Verify(func(f spool.Inconsistency) { t.Errorf("%s: %s", side.name, f.Text) }, nil, machine.BodyRefs(side.store))
		must(err)
	}
	if len(missing) > 0 {
		t.Errorf("runMoves proposes no command of the kinds %v", missing)
	}
}

// moveSide is one cluster of a move. It implements transfer.Cluster.
type moveSide struct {
	*replica
	log   [][]byte
	kinds []machine.Kind
}

func (s *moveSide) Identity() datadir.Identity  { return datadir.Identity{Cluster: s.name} }
func (s *moveSide) Now() mail.Time              { return epoch.Add(time.Duration(len(s.log)) * time.Second) }
func (s *moveSide) Settings() machine.Settings  { return machine.DefaultSettings() }
func (s *moveSide) Directory() directory.Reader { return directory.Reader{R: s.store} }
func (s *moveSide) Spool() spool.Reader         { return s.spool() }

func (s *moveSide) ProposeCommand(_ context.Context, r command.Request) (any, error) {
	return s.submit(r.Command(), nil), nil
}

func (s *moveSide) StageMovedBodies(_ context.Context, c records.StageBodies, data []byte) error {
	s.submit(c, data)
	return nil
}

// submit applies a command that must succeed, and returns its result.
func (s *moveSide) submit(payload any, body []byte) any {
	entry := encodeEntry(s.Now(), proposal{payload, body})
	s.log, s.kinds = append(s.log, entry), append(s.kinds, machine.KindOf(payload))
	replies, _ := s.apply(uint64(len(s.log)), entry)
	if err := replies[0].Err; err != nil {
		fail(0, "%s refuses %T: %v", s.name, payload, err)
	}
	return replies[0].Value
}

func (s *moveSide) do(payloads ...any) {
	for _, p := range payloads {
		s.submit(p, nil)
	}
}

const movedText = "Subject: moved\r\n\r\ntext\r\n"

func movedMessage(queue spool.QueueName) spool.Enqueue {
	return spool.Enqueue{Size: int64(len(movedText)), Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: "anna@anna.example"}}}}}
}

// runMoves cancels one move of an account and completes another. It returns the source and the destination.
func runMoves() []*moveSide {
	src, dst := &moveSide{replica: newReplica("source", newMemStore(), nil)}, &moveSide{replica: newReplica("destination", newMemStore(), nil)}
	src.do(directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: directory.Account{Login: "anna"}}}},
		directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: "anna.example", Login: "anna"}}}})
	for range hashInterval / 2 {
		src.submit(movedMessage("account/anna"), []byte(movedText))
		src.submit(movedMessage("mailbox/anna"), []byte(movedText))
	}

	ref := stageMove(src, dst, "first")
	src.do(move.RequestCancel{Ref: ref, Reason: "a test", By: "op"})
	dst.do(move.Cancel{Ref: ref, By: "op"})
	must(transfer.Destination{Cluster: dst}.Finish(context.Background(), ref))
	src.do(move.Abort{Ref: ref, Confirmed: true, By: "op"})

	ref = stageMove(src, dst, "second")
	dst.do(move.Open{Ref: ref, By: "op"})
	must(transfer.Destination{Cluster: dst}.Finish(context.Background(), ref))
	src.do(move.StartForwarding{Ref: ref, By: "op"})
	override := relay.Override{ID: relay.ForwardID{Login: "anna"}, Forward: &relay.Forward{To: []mail.Address{"anna@home.example"}}}
	src.do(move.OverrideForwards{Ref: ref, Overrides: []relay.Override{override}})

	message := movedMessage("mailbox/anna")
	item := spool.Item{Queue: "mailbox/anna", ID: src.submit(message, []byte(movedText)).(spool.EnqueueResult).ID}
	forwarded := intake.Message{Mail: spool.EnqueueFiltered{Enqueue: message}, Forwarded: &move.Receipt{Ref: ref, Key: move.MessageKey{Queue: item.Queue, ID: item.ID}}}
	dst.submit(legacyCommand(forwarded), []byte(movedText))
	forwarded.Forwarded.Key.ID++
	dst.submit(forwarded, []byte(movedText))
	src.do(move.Report{Ref: ref, Forwarded: &item}, move.End{Ref: ref, By: "op"}, move.DeleteCopy{Ref: ref}, move.Resend{Ref: ref})
	claim, err := move.Reader{R: src.store}.Claim(ref.Login)
	must(err)
	dst.do(move.Contact{Ref: ref}, move.Reconnect{ID: "third", Account: move.Candidate{Names: directory.Names{Login: ref.Login}}, Claim: claim,
		From: move.Peer{Cluster: src.name}, SecretHash: move.Secret("other").Hash(), By: "op"})
	src.do(move.Finish{Ref: ref})
	dst.do(move.Revoke{Ref: ref})

	sides := []*moveSide{src, dst}
	for _, s := range sides {
		for len(s.log)%hashInterval != 0 { // so that a recording has a hash of the final state
			s.log = append(s.log, nil)
		}
	}
	return sides
}

// stageMove begins a move, and performs all steps that precede its outcome.
func stageMove(src, dst *moveSide, id move.ID) move.Ref {
	const url, secret = "https://destination.example", move.Secret("secret")
	ctx, ref := context.Background(), move.Ref{Login: "anna", ID: id}
	from, to := transfer.Source{Cluster: src}, transfer.Destination{Cluster: dst}
	account, err := move.Reader{R: src.store}.Candidate(ref.Login)
	must(err)
	src.do(move.Begin{Ref: ref, To: move.Peer{URL: url, Cluster: dst.name}, Secret: secret, By: "op"})
	dst.do(move.Reserve{ID: id, Account: account, From: move.Peer{Cluster: src.name}, SecretHash: secret.Hash(), Final: true, By: "op"})
	src.do(move.StartJob{Ref: ref, URL: url, By: "op"}, move.ReportProgress{Ref: ref, Revision: 1, Progress: move.Progress{Bytes: 1}}, move.Close{Ref: ref, By: "op"})

	bodies, _, err := from.Bodies(ref.Login, "", 100)
	must(err)
	var stream bytes.Buffer
	must(from.WriteBodies(ctx, &stream, ref.Login, bodies))
	must(to.StageBodies(ctx, ref, &stream))
	manifest, err := from.Export(ctx, ref.Login, string(id), func(batch []byte) error { return to.StageRecords(ctx, ref, batch) })
	must(err)
	must(to.Verify(ctx, ref, manifest))
	return ref
}
