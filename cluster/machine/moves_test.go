package machine

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/filter/lists"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

const (
	movingQueue      spool.QueueName = "account/a"
	movingMailbox    spool.QueueName = "mailbox/a"
	movingQuarantine spool.QueueName = "quarantine/a"

	moveSecret move.Secret = "the secret of the move"
)

// moveFixture is one side of the move of account a, which has the domain a.example.
type moveFixture struct {
	*fixture
	move.Reader
	ref move.Ref
}

func newMoveFixture(t *testing.T) *moveFixture {
	f := newFixture(t)
	domain := assignDomainCmd("a.example", "a")
	f.apply(f.next, domain.appendTo(Header{At: f.at, Protocol: ProtocolVersion}.AppendTo(nil))) // activates that version
	f.next++
	return &moveFixture{f, move.Reader{R: f.db}, move.Ref{Login: "a", ID: "first"}}
}

func assignDomainCmd(name mail.Domain, login mail.Login) Command {
	return cmd(directory.PutDomains{By: "test", Items: []directory.PutDomain{{Domain: directory.Domain{Name: name, Login: login}, IfVersion: directory.AnyVersion}}})
}

func enqueueOf(body string, q spool.QueueName) spool.Enqueue {
	return spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: recipientFor(q)}}}}}
}

func (f *moveFixture) try(c Command) Reply {
	f.t.Helper()
	replies, _ := f.apply(f.next, entryOf(f.at, c))
	f.next++
	return replies[0][0]
}

func (f *moveFixture) wantError(c Command, kind mail.Kind, text string) {
	f.t.Helper()
	if err := f.try(c).Err; err == nil || mail.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
		f.t.Errorf("command %d returned %v (%s), want %q (%s)", c.kind, err, mail.KindOf(err), text, kind)
	}
}

func (f *moveFixture) begin() {
	f.do(cmd(move.Begin{Ref: f.ref, To: move.Peer{URL: "https://two.example"}, Secret: moveSecret, By: "test"}))
}

func (f *moveFixture) closeAccount() {
	f.t.Helper()
	f.begin()
	if res := f.do(cmd(move.Close{Ref: f.ref})).(move.CloseResult); !res.Closed {
		f.t.Fatalf("the account stays open: %+v", res)
	}
}

func (f *moveFixture) moveAway() {
	f.closeAccount()
	f.do(cmd(move.StartForwarding{Ref: f.ref}))
}

func (f *moveFixture) outgoing() *move.Outgoing {
	f.t.Helper()
	o, err := f.Outgoing(f.ref.Login)
	if err != nil {
		f.t.Fatal(err)
	}
	return o
}

func (f *moveFixture) claim() spool.ClaimResult {
	return f.do(cmd(spool.Claim{Queue: movingQueue, Node: "n", Cause: spool.CauseOperator, TTL: time.Minute})).(spool.ClaimResult)
}

func (f *moveFixture) stored() (ids []mail.ID) {
	for _, q := range move.Queues("a") {
		for msg := range (spool.Reader{R: f.db}).Messages(q, 0, new(error)) {
			ids = append(ids, msg.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

func (f *moveFixture) wantState(to mail.Address, want directory.MoveState) {
	f.t.Helper()
	if d, err := (directory.Reader{R: f.db, ProviderDomains: []mail.Domain{"provider.example"}}).Lookup(to); err != nil || d.Move != want {
		f.t.Errorf("%s has the state %d (%v), want %d", to, d.Move, err, want)
	}
}

// repeat applies a command until done reports true, and returns how often.
func (f *moveFixture) repeat(c Command, done func(*move.Outgoing) bool) (n int) {
	f.t.Helper()
	for ; !done(f.outgoing()); n++ {
		if f.do(c); n == 100 {
			f.t.Fatalf("command %d makes no progress", c.kind)
		}
	}
	return n
}

func (f *moveFixture) removeMovedAccount() {
	f.repeat(cmd(move.DeleteCopy{Ref: f.ref}), func(o *move.Outgoing) bool { return o.CopyDeleted })
	f.repeat(cmd(move.Finish{Ref: f.ref}), func(o *move.Outgoing) bool { return o.Phase == move.Ended })
}

func (f *moveFixture) verify() {
	f.t.Helper()
	if _, err := (spool.Reader{R: f.db}).Verify(func(i spool.Inconsistency) { f.t.Errorf("%+v", i) }, func(int64) {}); err != nil {
		f.t.Error(err)
	}
}

// changes returns commands that change account a, whose queue and quarantine hold the message id.
func (f *moveFixture) changes(id mail.ID) map[string]Command {
	appended := cmd(folders.Append{Login: "a", Folder: folders.Inbox, Size: 4})
	appended.data = []byte("body")
	submitted := enqueueOf("body", "out/world.example")
	submission := cmd(EnqueueRelayed{Message: spool.EnqueueFiltered{Enqueue: submitted}, Submission: &relay.Submission{Client: relay.Client{Login: "a"}}})
	submission.data = []byte("body")
	return map[string]Command{
		"settings":        accountCmd("a", 5000),
		"new domain":      assignDomainCmd("more.example", "a"),
		"domain takeover": assignDomainCmd("a.example", "bb"),
		"domain removal":  cmd(directory.RemoveDomain{Name: "a.example", By: "test"}),
		"password":        cmd(credentials.Put{Items: []credentials.Item{{Login: "a", Hash: "$2b$04$" + "abcdefghijklmnopqrstuuabcdefghijklmnopqrstuvwxyz01234"}}, By: "test"}),
		"list entry":      cmd(lists.Put{Items: []lists.Item{{Entry: lists.Entry{Account: "a", Pattern: "world.example"}}}, By: "test"}),
		"queue hold":      cmd(spool.HoldQueue{Queue: movingQueue, By: "test"}),
		"removal":         cmd(spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: movingQueue, ID: id}}, By: "test"}),
		"bounce":          cmd(spool.ActWithTrash{Action: spool.ActBounce, Items: []spool.Item{{Queue: movingQueue, ID: id}}, By: "test"}),
		"digest":          cmd(spool.Digest{Queue: movingQuarantine, UpTo: id}),
		"new folder":      cmd(folders.Manage{Login: "a", Op: folders.Create, Name: "Work"}),
		"upload":          appended,
		"POP3 lease":      cmd(folders.AcquireLease{Login: "a", Node: "n"}),
		"submission":      submission,
	}
}

func TestNothingChangesAFrozenAccount(t *testing.T) {
	for name, freeze := range map[string]func(*moveFixture){"closed": (*moveFixture).closeAccount, "moved": (*moveFixture).moveAway} {
		t.Run(name, func(t *testing.T) {
			f := newMoveFixture(t)
			id := f.enqueueTo(movingQueue, movingQuarantine).ID
			f.do(cmd(folders.Index{Login: "a", Cluster: "one", Limit: 100}))
			freeze(f)
			var err error
			if f.m, err = Load(f.db); err != nil { // the restriction survives a restart
				t.Fatal(err)
			}
			for what, c := range f.changes(id) {
				if r := f.try(c); !directory.IsMoving(r.Err) {
					t.Errorf("%s: got %+v", what, r)
				}
			}
			if res := f.claim(); res.Denial != spool.Held {
				t.Errorf("a claim returned %+v", res)
			}
			f.do(accountCmd("bb", 5000)) // other accounts are not affected
		})
	}
}

func TestClosedAccountDefersMailForAllRecipientsAndKeepsItsOwn(t *testing.T) {
	f := newMoveFixture(t)
	f.do(accountCmd("bb", 1000))
	kept := f.enqueueTo(movingQuarantine).ID
	f.enqueueTo("quarantine/bb")
	f.closeAccount()
	f.wantState("x@a.example", directory.MoveClosed)
	f.wantError(mailCmd("body", "account/bb", movingQueue), mail.Limit, "is being moved")
	f.wantError(mailCmd(strings.Repeat("over quota", 1000), movingQueue), mail.Limit, "is being moved")

	f.at = f.at.Add(2 * time.Hour)
	if res := f.do(cmd(spool.Expire{Limit: 1})).(spool.ExpireResult); res.Quarantined != 1 || !slices.Equal(f.stored(), []mail.ID{kept}) {
		t.Errorf("expiry returned %+v and left %v, want only the other account's message gone", res, f.stored())
	}

	f.wantError(cmd(move.Abort{Ref: f.ref}), mail.Conflict, "confirmation")
	f.do(cmd(move.Abort{Ref: f.ref, Confirmed: true}))
	f.wantError(cmd(move.Close{Ref: f.ref}), mail.Conflict, "canceled")
	f.begin() // a late repetition
	f.do(cmd(spool.Expire{Limit: 1}))
	if o := f.outgoing(); o.Phase != move.Canceled || o.Secret != "" || len(f.stored()) != 0 || f.m.hasMoves {
		t.Errorf("after the cancellation, the move is %+v and %v are stored", o, f.stored())
	}
}

func TestCloseWaitsForSessionsWhileMailIsAccepted(t *testing.T) {
	f := newMoveFixture(t)
	f.enqueueTo(movingQueue)
	f.begin()
	wantBusy := func(want string) {
		t.Helper()
		if res := f.do(cmd(move.Close{Ref: f.ref})).(move.CloseResult); res.Busy != want || res.Closed != (want == "") {
			t.Fatalf("Close returned %+v, want the obstacle %q", res, want)
		}
	}
	session := f.claim().Session
	wantBusy("a delivery session")
	f.enqueueTo(movingQueue)
	f.do(cmd(spool.Finish{Queue: movingQueue, Session: session, Outcome: spool.OutcomeDone, Began: f.at}))
	f.wantError(cmd(folders.AcquireLease{Login: "a", Node: "n"}), mail.Limit, "is being moved")
	if res := f.claim(); res.Denial != spool.Held {
		t.Errorf("a new claim returned %+v", res)
	}

	f.at = f.at.Add(move.DrainTime) // a job that has died does not block the account
	lease := f.do(cmd(folders.AcquireLease{Login: "a", Node: "n"})).(folders.LeaseResult).Lease
	wantBusy("a POP3 session")
	f.do(cmd(folders.ReleaseLease{Login: "a", Session: lease.Session}))
	wantBusy("")
}

func TestMovedAccountForwardsNewMailAndLosesOnlyItsCopy(t *testing.T) {
	f := newMoveFixture(t)
	f.do(accountCmd("a", 26*251))
	f.act(spool.ActRemove, movingQueue, f.enqueueTo(movingQueue).ID)
	for range 251 { // fills the quota
		f.enqueueTo(movingMailbox)
	}
	old := f.stored()[0]
	f.moveAway()
	f.wantState("x@a.example", directory.MovedAway)
	if room, err := f.HasRoom("a", 60); !room || err != nil {
		t.Errorf("the copy counts against the backlog: %v", err)
	}
	fresh := []mail.ID{f.enqueueTo(movingMailbox).ID, f.enqueueTo(movingQuarantine).ID, f.enqueueTo(movingQueue).ID, f.enqueueTo(movingQueue).ID}
	f.act(spool.ActRemove, movingQueue, fresh[3]) // the operator's way out

	f.wantError(cmd(move.DeleteCopy{Ref: f.ref}), mail.Conflict, "grace period")
	f.wantError(cmd(move.Report{Ref: f.ref, Forwarded: &spool.Item{Queue: movingMailbox, ID: old}}), mail.Invalid, "not to be forwarded")
	f.at = f.at.Add(move.DefaultGrace)
	if n := f.repeat(cmd(move.DeleteCopy{Ref: f.ref}), func(o *move.Outgoing) bool { return o.CopyDeleted }); n != 2 || !slices.Equal(f.stored(), fresh[:3]) {
		t.Fatalf("%d batches left %v, want 2 batches to leave %v", n, f.stored(), fresh[:3])
	}
	if room, err := f.HasRoom("a", 50); room || err != nil {
		t.Errorf("the backlog is not limited: %v", err)
	}

	f.do(cmd(move.End{Ref: f.ref}))
	f.wantError(mailCmd("body", movingQueue), mail.Limit, "is being moved")
	for _, id := range fresh[:3] {
		f.wantError(cmd(move.Finish{Ref: f.ref}), mail.Conflict, "still has mail")
		msg, _, err := f.NextToForward(f.outgoing(), f.at)
		if err != nil || msg.ID != id {
			t.Fatalf("the next message is %+v (%v), want %s", msg, err, id)
		}
		for range 2 {
			f.do(cmd(move.Report{Ref: f.ref, Forwarded: &spool.Item{Queue: msg.Queue, ID: id}}))
		}
	}
	if entries, _ := (history.Reader{R: f.db}).Lookup(history.AttemptID{ID: fresh[0]}, "a"); len(entries) != 1 || entries[0].State != history.StateDelivered {
		t.Errorf("the history has %+v", entries)
	}
	f.removeMovedAccount()
	if a, _ := (directory.Reader{R: f.db}).Account("a"); a != nil || f.outgoing().Secret != "" || f.outgoing().Forwarded != 3 || f.m.hasMoves {
		t.Errorf("the account is %+v, and the move %+v", a, f.outgoing())
	}
	f.verify()
	kv.Each(f.db, kv.Range{From: []byte{0}, To: []byte{0xff}}, func(key, value []byte) error {
		if strings.Contains(string(value), string(moveSecret)) {
			t.Errorf("record %q still holds the secret", key)
		}
		return nil
	})
}

func reserveCmd(id move.ID, names directory.Names, final bool, earlier ...move.ID) Command {
	return cmd(move.Reserve{ID: id, Account: move.Candidate{Names: names, Earlier: earlier}, SecretHash: moveSecret.Hash(), Final: final})
}

// write changes the state as a command of the import would.
func (f *moveFixture) write(change func(kv.Tx) error) {
	f.t.Helper()
	if err := change(kv.Direct{Store: f.db}); err != nil {
		f.t.Fatal(err)
	}
}

func TestReservedNamesAreDeferredAndCannotBeTaken(t *testing.T) {
	f := newMoveFixture(t)
	network, address := netip.MustParsePrefix("198.51.100.0/24"), netip.MustParseAddr("192.0.2.77")
	names := directory.Names{Login: "c", Aliases: []string{"cees"}, Domains: []mail.Domain{"c.example"}, Addresses: []netip.Addr{address}, RelayNetworks: []netip.Prefix{network}}
	f.wantError(reserveCmd("x", directory.Names{Login: "a"}, false), mail.Exists, "account a already exists")
	f.wantError(reserveCmd("x", directory.Names{Login: "c", Aliases: []string{"bb"}, Domains: []mail.Domain{"a.example"}}, false), mail.Exists,
		"alias bb belongs to account bb; domain a.example belongs to account a")
	f.do(reserveCmd("x", names, false))
	f.wantError(reserveCmd("y", names, false), mail.Exists, "already moving here")
	f.wantError(cmd(move.Open{Login: "c", ID: "x"}), mail.Conflict, "not arrived completely")

	addresses := []mail.Address{"c@provider.example", "Cees+tag@provider.example", "x@c.example", "x@sub.c.example"}
	takeovers := []Command{assignDomainCmd("c.example", "a")}
	for i, a := range []directory.Account{{Aliases: []string{"cees"}}, {Addresses: []netip.Addr{address}}, {RelayNetworks: []netip.Prefix{netip.MustParsePrefix("198.51.100.128/25")}}} {
		a.Login = mail.Login(fmt.Sprint("other", i))
		takeovers = append(takeovers, cmd(directory.PutAccounts{Items: []directory.PutAccount{{Account: a}}}))
	}
	wantReserved := func(state directory.MoveState) {
		t.Helper()
		for _, to := range addresses {
			f.wantState(to, state)
		}
		for _, c := range takeovers {
			if err := f.do(c).([]directory.PutResult)[0].Err(); (mail.KindOf(err) == mail.Exists) != state.IsFrozen() {
				t.Errorf("in state %d, taking a name returned %v", state, err)
			}
		}
	}
	wantReserved(directory.MoveClosed)
	f.wantState("x@a.example", directory.NotMoving)
	f.wantError(cmd(directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "c"}}}}), mail.Limit, "is being moved")

	for _, ref := range []move.Ref{{Login: "c", ID: "x"}, {Login: "c", ID: "late"}} {
		f.do(cmd(move.Cancel{Ref: ref}))
		if res, outcome := f.do(reserveCmd(ref.ID, names, false)).(move.ReserveResult), f.do(cmd(move.Open{Ref: ref})); res.Phase != move.Canceled || outcome != move.Canceled {
			t.Errorf("move %s was revived: %+v, %v", ref.ID, res, outcome)
		}
	}
	wantReserved(directory.MoveClosed)
	f.write(func(tx kv.Tx) error { return move.MarkPurged(tx, move.Ref{Login: "c", ID: "x"}) })
	wantReserved(directory.NotMoving)
}

func TestForwardedMailIsStoredOnceAndOnlyForItsCustomer(t *testing.T) {
	f := newMoveFixture(t)
	ref := move.Ref{Login: "c", ID: "x"}
	forwarded := func(id mail.ID) Command {
		e := enqueueOf("more than the quota", "mailbox/c")
		c := cmd(Screened[EnqueueForwarded]{Command: EnqueueForwarded{Receipt: move.Receipt{Ref: ref, Key: move.MessageKey{Queue: "mailbox/c", ID: id}},
			Message: EnqueueTraced{Message: EnqueueMirrored{Relayed: EnqueueRelayed{Message: spool.EnqueueFiltered{Enqueue: e}}}}}})
		c.data = []byte("more than the quota")
		return c
	}
	f.do(reserveCmd("x", directory.Names{Login: "c"}, true))
	f.write(func(tx kv.Tx) error {
		directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "c", Quota: 1}}}}.Apply(tx, f.at)
		return move.MarkImported(tx, ref, true)
	})
	f.wantError(forwarded(1), mail.Conflict, "staging")
	if opened, canceled := f.do(cmd(move.Open{Ref: ref})), f.do(cmd(move.Cancel{Ref: ref})); opened != move.Opened || canceled != move.Opened {
		t.Fatalf("the outcome is %v, and then %v", opened, canceled)
	}
	id := f.do(forwarded(1)).(spool.EnqueueResult).ID
	f.wantError(forwarded(1), mail.Exists, "already been forwarded")
	if usage, _ := quota.Get(f.db, "c"); usage.Messages != 1 {
		t.Errorf("the usage is %+v", usage)
	}

	f.act(spool.ActRemove, "mailbox/c", id)
	f.do(cmd(directory.RemoveAccount{Login: "c"}))
	f.do(cmd(directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "c"}}}}))
	f.wantError(forwarded(2), mail.Conflict, "no longer accepts")
}

// The moved account is older than the former customer's records.
func TestMovedAccountInheritsNothingFromAFormerCustomer(t *testing.T) {
	f := newMoveFixture(t)
	ref, before := move.Ref{Login: "c", ID: "x"}, f.at
	const mirrorUsage = "miru/c\x002026-12former.example"
	f.at += 1000
	f.do(reserveCmd("x", directory.Names{Login: "c"}, true))
	f.write(func(tx kv.Tx) error {
		_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "c"}}}}.Apply(tx, before-1000)
		return cmp.Or(err, tx.Set([]byte(mirrorUsage), nil), move.MarkImported(tx, ref, true))
	})
	f.do(cmd(move.Open{Ref: ref}))
	f.do(cmd(directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "c", Quota: 1}, IfVersion: directory.AnyVersion}}}))

	if v, err := f.db.Get([]byte(mirrorUsage)); v != nil || err != nil {
		t.Errorf("the former customer's mirror usage remains (%v)", err)
	}
	complaint := relay.RecordComplaint{Message: relay.FeedbackID{Client: relay.Client{Login: "c"}, Submitted: before}}
	f.wantError(cmd(complaint), mail.NotFound, "no longer exists")
	complaint.Message.Submitted = f.at
	f.do(cmd(complaint))

	moved, _ := directory.Reader{R: f.db}.Account("c")
	f.write(func(tx kv.Tx) error {
		s := Salvage{Tx: tx, Gaps: kv.Gaps{{Range: kv.Prefix("A/")}}, Report: func(spool.Finding) {}, uncertainRoutes: map[mail.Login]bool{}}
		return cmp.Or(tx.Delete([]byte("A/c")), s.repairDirectory(f.at))
	})
	if a, err := (directory.Reader{R: f.db}).Account("c"); a == nil || a.MovedIn != moved.MovedIn {
		t.Errorf("after a salvage, the account is %+v (%v)", a, err)
	}
}

func TestAccountThatMovesBackIsNeverUnknown(t *testing.T) {
	f := newMoveFixture(t)
	f.enqueueTo(movingMailbox)
	f.moveAway()
	f.wantError(cmd(directory.RemoveAccount{Login: "a"}), mail.Conflict, "--end-forwarding")
	names := directory.Names{Login: "a", Domains: []mail.Domain{"a.example"}}
	f.wantError(reserveCmd("back", names, false, "another customer's"), mail.Exists, "already exists")
	for _, step := range []struct {
		final bool
		state directory.MoveState
	}{{false, directory.MovedAway}, {true, directory.MoveClosed}} {
		if res := f.do(reserveCmd("back", names, step.final, f.ref.ID)).(move.ReserveResult); res.Ready {
			t.Error("the import may overwrite the former account")
		}
		f.wantState("x@a.example", step.state)
	}
	f.removeMovedAccount()
	if res := f.do(reserveCmd("back", names, true, f.ref.ID)).(move.ReserveResult); !res.Ready {
		t.Errorf("Reserve returned %+v", res)
	}

	// The MX records may still point here, so a cancellation must not make mail bounce.
	back := move.Ref{Login: "a", ID: "back"}
	f.do(cmd(move.Cancel{Ref: back}))
	f.write(func(tx kv.Tx) error { return move.MarkPurged(tx, back) })
	f.wantState("x@a.example", directory.MoveClosed)
	f.wantError(mailCmd("body", movingQueue), mail.Limit, "is being moved")
	f.do(cmd(move.End{Ref: f.ref}))
	f.wantState("x@a.example", directory.NotMoving)
}

func TestAccountThatIsMovingBackCannotBeReopened(t *testing.T) {
	f := newMoveFixture(t)
	f.moveAway()
	f.do(reserveCmd("back", directory.Names{Login: "a"}, false, f.ref.ID))
	f.wantError(cmd(move.Abort{Ref: f.ref, Force: true}), mail.Conflict, "moving back")
	f.do(cmd(move.Cancel{Login: "a", ID: "back"}))
	f.do(cmd(move.Abort{Ref: f.ref, Force: true}))
}

// The account has come from a cluster that still forwards its mail, has moved on, and fails to move back.
func TestCanceledReturnLeavesNoMailForAnotherCustomer(t *testing.T) {
	for _, endsFirst := range []bool{false, true} {
		f := newMoveFixture(t)
		arrival, back, names := move.Ref{Login: "c", ID: "arrival"}, move.Ref{Login: "c", ID: "back"}, directory.Names{Login: "c"}
		f.do(reserveCmd(arrival.ID, names, true))
		f.write(func(tx kv.Tx) error {
			directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "c"}}}}.Apply(tx, f.at)
			return move.MarkImported(tx, arrival, true)
		})
		f.do(cmd(move.Open{Ref: arrival}))
		f.ref.Login = "c"
		f.moveAway()
		f.do(reserveCmd(back.ID, names, true, arrival.ID, f.ref.ID))
		f.removeMovedAccount()
		f.do(cmd(move.Cancel{Ref: back}))
		if endsFirst {
			f.do(cmd(move.End{Ref: f.ref}))
		}
		f.write(func(tx kv.Tx) error { return move.MarkPurged(tx, back) })
		if !endsFirst {
			if _, err := f.Receiving(arrival); err != nil {
				t.Errorf("forwarding would not continue if the account returned: %v", err)
			}
			f.wantError(reserveCmd("stranger", names, false), mail.Exists, "is reserved")
			f.do(cmd(move.End{Ref: f.ref}))
		}
		if _, err := f.Receiving(arrival); mail.KindOf(err) != mail.Conflict {
			t.Errorf("the next customer with the login would get the forwarded mail: %v", err)
		}
	}
}

func TestBackupFromDuringTheCopyIsRestoredClosed(t *testing.T) {
	f := newMoveFixture(t)
	f.begin()
	id := f.enqueueTo(movingQueue).ID
	f.write(func(tx kv.Tx) error { return move.CloseRestored(tx, f.at, mail.NewID(f.m.Applied(), mail.MaxPlace)) })
	f.wantState("x@a.example", directory.MoveClosed)
	if o := f.outgoing(); o.Phase != move.Closed || o.Boundary < id {
		t.Errorf("the move is %+v", o)
	}
	if job, err := f.Job(f.ref); job == nil || job.CancelBy == "" {
		t.Errorf("the job is %+v (%v), so it may send the outdated account to the destination", job, err)
	}
}
