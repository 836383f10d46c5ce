package machine

import (
	"slices"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestForceReopensAnAccountUntilItIsRemoved(t *testing.T) {
	names, back := directory.Names{Login: "a", Domains: []mail.Domain{"a.example"}}, move.Ref{Login: "a", ID: "back"}
	for name, c := range map[string]struct {
		steps     func(*moveFixture)
		keepsCopy bool
	}{
		"ending":       {func(f *moveFixture) { f.do(cmd(move.End{Ref: f.ref})) }, true},
		"copy deleted": {func(f *moveFixture) { f.do(cmd(move.End{Ref: f.ref})); f.do(cmd(move.DeleteCopy{Ref: f.ref})) }, false},
		"canceled return": {func(f *moveFixture) {
			f.do(reserveCmd(back.ID, names, true, f.ref.ID))
			f.do(cmd(move.Cancel{Ref: back}))
			f.write(func(tx kv.Tx) error { return move.MarkPurged(tx, back) })
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newMoveFixture(t)
			want := []mail.ID{f.enqueueTo(movingMailbox).ID}
			f.moveAway()
			if want = append(want, f.enqueueTo(movingQueue).ID); !c.keepsCopy {
				want = want[1:]
			}
			c.steps(f)
			f.wantError(cmd(move.Abort{Ref: f.ref, Confirmed: true}), mail.Conflict, "ending")
			f.do(cmd(move.Abort{Ref: f.ref, Force: true}))
			f.wantState("x@a.example", directory.NotMoving)
			if got := f.stored(); !slices.Equal(got, want) {
				t.Errorf("the account has the messages %v, want %v", got, want)
			}
			f.verify()
		})
	}

	f := newMoveFixture(t)
	f.moveAway()
	f.do(cmd(move.End{Ref: f.ref}))
	f.removeMovedAccount()
	f.wantError(cmd(move.Abort{Ref: f.ref, Force: true}), mail.Conflict, "ended")
}

func TestReconnectIsOnlyForTheSameCustomer(t *testing.T) {
	f := newMoveFixture(t)
	claim, err := f.Claim("a")
	if err != nil {
		t.Fatal(err)
	}
	ref := move.Ref{Login: "a", ID: "lost"}
	reconnect := func(login mail.Login, claim move.Claim, from string, earlier ...move.ID) Command {
		return cmd(move.Reconnect{ID: ref.ID, Account: move.Candidate{Names: directory.Names{Login: login}, Earlier: earlier}, Claim: claim,
			From: move.Peer{Cluster: from}, SecretHash: moveSecret.Hash(), By: "test"})
	}
	f.wantError(reconnect("nobody", claim, "one"), mail.NotFound, "has no account")
	f.wantError(reconnect("a", move.Claim{Customer: claim.Customer + 1}, "one"), mail.Exists, "another customer")
	f.wantError(reconnect("a", move.Claim{Customer: claim.Customer, Mailboxes: []mail.Login{"bb"}}, "one"), mail.Conflict, "lacks mailbox bb")

	f.do(reconnect("a", claim, "one"))
	f.do(cmd(move.Revoke{Ref: ref}))
	f.do(reconnect("a", move.Claim{Customer: claim.Customer, Mailboxes: []mail.Login{"purged"}}, "two"))
	if in, err := f.Receiving(ref); err != nil || in.From.Cluster != "two" || !in.Incomplete || !in.HasSecret(moveSecret) {
		t.Errorf("the move is %+v (%v)", in, err)
	}
	if at, _ := f.MovedIn("a"); at != 0 {
		t.Errorf("the account counts as moved here at %v", at)
	}

	f.moveAway()
	f.do(reconnect("a", claim, "one")) // a chain
	f.wantError(reconnect("a", claim, "three", f.ref.ID), mail.Conflict, "moved from there to the source")
}

// A source that was restored from before its latest move reconnects an earlier one.
func TestReconnectExpectsNoContactAboutOtherMoves(t *testing.T) {
	f := newMoveFixture(t)
	claim, err := f.Claim("a")
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range []move.ID{"earlier", "later", "earlier"} {
		account := move.Candidate{Names: directory.Names{Login: "a"}}
		f.do(cmd(move.Reconnect{ID: id, Account: account, Claim: claim, SecretHash: moveSecret.Hash()}))
		for in := range f.AllIncoming("a", &err) {
			if expectsContact := in.Heard != 0; expectsContact != (in.ID == id) {
				t.Errorf("after reconnecting %s, contact about %s is expected: %t", id, in.ID, expectsContact)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// The source was put back to a state from during the copy, has accepted mail, and finds the account open.
func TestResendForwardsAllMailOfAnOpenAccount(t *testing.T) {
	f := newMoveFixture(t)
	f.enqueueTo(movingMailbox)
	f.begin()
	last := f.enqueueTo(movingQueue).ID
	f.do(cmd(move.Resend{Ref: f.ref}))
	f.wantState("x@a.example", directory.MovedAway)
	next := f.enqueueTo(movingMailbox).ID
	f.do(cmd(move.Resend{Ref: f.ref}))
	f.do(cmd(move.End{Ref: f.ref}))
	f.do(cmd(move.DeleteCopy{Ref: f.ref}))
	if n, _ := f.Backlog(f.outgoing(), 10); n != 3 || f.outgoing().Resent < last || f.outgoing().Resent >= next {
		t.Errorf("%d of 3 messages are to be forwarded by %+v", n, f.outgoing())
	}
	f.wantError(cmd(move.Finish{Ref: f.ref}), mail.Conflict, "still has mail")
}
