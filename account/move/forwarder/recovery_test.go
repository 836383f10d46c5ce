package forwarder

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// forget makes the destination lose the move and the account's mail, as a restore of the account alone does.
func (f *fixture) forget(t *testing.T) {
	db := kv.Direct{Store: f.destination.db}
	keys, err := kv.Keys(db, kv.Prefix("Mi/"), 1)
	if err != nil || len(keys) != 1 || db.Delete(keys[0]) != nil {
		t.Fatalf("cannot delete the move: %q, %v", keys, err)
	}
}

func (f *fixture) reconnect(t *testing.T) {
	claim, err := f.moves.Claim(ref.Login)
	if err != nil {
		t.Fatal(err)
	}
	f.destination.do(move.Reconnect{ID: ref.ID, Account: move.Candidate{Names: directory.Names{Login: ref.Login}}, Claim: claim, SecretHash: move.Secret("s").Hash()})
}

func TestIdleMoveIsProbed(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.destination.do(move.Revoke{Ref: ref})
		f.source.wantMail("old")
		if o, _ := f.moves.Outgoing(ref.Login); o.ProblemCause != move.CauseRevoked || o.FailingSince == 0 {
			t.Errorf("the move is %+v", o)
		}
		f.reconnect(t)
		f.source.wantMail("old") // the destination has lost nothing, so nothing is sent again
		if o, _ := f.moves.Outgoing(ref.Login); o.Problem != "" || o.ProblemCause != 0 || o.FailingSince != 0 {
			t.Errorf("the move is %+v", o)
		}
	})
}

func TestProbesOfManyMovesAreSpread(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		const moves = 300
		for i := 1; i < moves; i++ {
			r := move.Ref{Login: mail.Login(fmt.Sprint("user", i)), ID: "m"}
			f.source.do(directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: r.Login}}}})
			f.source.do(move.Begin{Ref: r, To: move.Peer{URL: "https://two.example"}, Secret: "s"})
			f.source.do(move.Close{Ref: r})
			f.source.do(move.StartForwarding{Ref: r})
		}
		f.unreachable.Store(true)
		f.requests.Store(0)
		time.Sleep(scanInterval + scanInterval/2)
		synctest.Wait()
		if n := f.requests.Load(); n != 100 {
			t.Errorf("%d requests in one round, want 100", n)
		}
		time.Sleep(20 * scanInterval)
		synctest.Wait()
		for o := range f.moves.ActiveOutgoing(new(error)) {
			if o.Problem == "" {
				t.Fatalf("%s has not been probed", o.Login)
			}
		}
	})
}

func TestReconnectedDestinationGetsTheMailThatItLacks(t *testing.T) {
	for _, present := range []string{"old", "odd"} { // of the same size
		withFixture(t, func(t *testing.T, f *fixture) {
			f.forget(t)
			f.destination.receive(mailbox, present)
			f.source.receive(mailbox, "new")
			time.Sleep(2 * time.Hour)
			f.source.wantMail("old", "new")
			f.reconnect(t)
			if present == "old" {
				f.destination.wantMail("old", "new")
			} else {
				f.destination.wantMail("odd", "new", "old")
			}
			f.source.wantMail()
		})
	}
}

func TestAccountIsKeptUntilTheDestinationConfirmsTheEnd(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		time.Sleep(2 * time.Hour)
		f.source.wantMail()
		f.forget(t)
		f.source.do(move.End{Ref: ref})
		f.source.wantMail()
		f.wantStatus(t, "kept until the destination confirms")

		f.reconnect(t)
		f.destination.do(move.Revoke{Ref: ref}) // as by a last request whose reply was lost
		f.source.wantMail()
		if o, _ := f.moves.Outgoing(ref.Login); o.Phase != move.Ended {
			t.Errorf("the move is %+v", o)
		}
	})
}

const (
	revokedText = "the destination no longer accepts mail for move m of account jansen"
	unknownText = "this cluster does not know the move"
)

func reply(code mail.Code, text string) *mail.Error {
	return mail.Fail(mail.Denied, text).WithCode(code)
}

func TestOnlyARevokedCredentialEndsAMoveWithoutConfirmation(t *testing.T) {
	for failure, want := range map[*mail.Error]move.Phase{
		reply(mail.CodeMoveRevoked, unknownText): move.Ended,
		reply(mail.CodeMoveUnknown, revokedText): move.Ending,
		reply("denied", revokedText):             move.Ending,
		reply("from-the-future", revokedText):    move.Ending,
		reply("", unknownText):                   move.Ending,
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			time.Sleep(2 * time.Hour)
			f.failure.Store(failure)
			f.source.do(move.End{Ref: ref})
			f.source.wantMail()
			if o, _ := f.moves.Outgoing(ref.Login); o.Phase != want {
				t.Errorf("after %q with code %q, the move is %s, want %s", failure, failure.Code, o.Phase, want)
			}
		})
	}
}

func TestOnlyListedFailuresLetAReturningAccountDeleteItsCopy(t *testing.T) {
	for failure, isDeleted := range map[*mail.Error]bool{
		reply(mail.CodeMoveOnward, unknownText):   true,
		reply("", unknownText):                    true, // something else has replied
		reply(mail.CodeMoveUnknown, "no leader"):  false,
		reply(mail.CodeMoveRevoked, "no leader"):  false,
		reply(mail.CodeMoveNoAccount, "reworded"): false,
		reply(mail.CodeMoveNotOpened, "reworded"): false,
		reply("unavailable", "no leader"):         false,
		reply("from-the-future", "no leader"):     false,
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.failure.Store(failure)
			account := move.Candidate{Names: directory.Names{Login: ref.Login}, Earlier: []move.ID{ref.ID}}
			f.source.do(move.Reserve{ID: "back", Account: account, SecretHash: move.Secret("t").Hash(), Final: true})
			time.Sleep(2 * scanInterval)
			synctest.Wait()
			if o, _ := f.moves.Outgoing(ref.Login); o.CopyDeleted != isDeleted {
				t.Errorf("after %q with code %q, the move is %+v", failure, failure.Code, o)
			}
		})
	}
}

// The account moves on, and the third cluster loses it after the second has deleted its copy.
func TestCopyOutlastsALossFurtherDownTheChain(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		onward := move.Ref{Login: ref.Login, ID: "onward"}
		f.destination.do(move.Begin{Ref: onward, To: move.Peer{URL: "https://three.example"}, Secret: "t", Grace: time.Second})
		f.destination.do(move.Close{Ref: onward})
		f.destination.do(move.StartForwarding{Ref: onward})
		time.Sleep(2 * time.Second)
		f.destination.do(move.DeleteCopy{Ref: onward})
		f.destination.do(move.Report{Ref: onward, Problem: "unknown move", ProblemCause: move.CauseLost})
		time.Sleep(2 * time.Hour)
		f.source.wantMail("old")
		f.destination.do(move.Abort{Ref: onward, Force: true})
		f.destination.wantMail("old")
	})
}

// The third cluster has restored the account from an older backup, after the second has deleted its copy.
func TestIncompleteAccountFurtherDownTheChainGetsTheFirstCopy(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		onward := move.Ref{Login: ref.Login, ID: "onward"}
		f.destination.do(move.Begin{Ref: onward, To: move.Peer{URL: "https://three.example"}, Secret: "t", Grace: time.Second})
		f.destination.do(move.Close{Ref: onward})
		f.destination.do(move.StartForwarding{Ref: onward})
		time.Sleep(2 * time.Second)
		f.destination.do(move.DeleteCopy{Ref: onward})
		f.destination.do(move.Resend{Ref: onward})
		time.Sleep(2 * time.Hour)
		f.destination.wantMail("old")
	})
}

func TestEarlierMailOfAUserGoesToNoOtherUser(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := Receiver{Moves: move.Reader{R: f.destination.db}}
		m := &move.Message{Key: move.MessageKey{Queue: "mailbox/purged"}, Mailbox: "purged"}
		if queue, err := r.queueFor(ref, m); queue != mailbox || err != nil {
			t.Errorf("new mail goes to %s: %v", queue, err)
		}
		m.Resent = true
		if queue, err := r.queueFor(ref, m); mail.KindOf(err) != mail.Conflict {
			t.Errorf("earlier mail goes to %s: %v", queue, err)
		}
	})
}

func TestClustersCannotReconnectToEachOther(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.destination.do(move.Begin{Login: ref.Login, ID: "back", To: move.Peer{URL: "https://one.example"}, Secret: "t"})
		claim, _ := f.moves.Claim(ref.Login)
		if err := (move.Reader{R: f.destination.db}).CheckClaim(&move.Candidate{Names: directory.Names{Login: ref.Login}}, claim); mail.KindOf(err) != mail.Conflict {
			t.Errorf("got %v, want a conflict", err)
		}
	})
}
