package machine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

const annaQueue spool.QueueName = "mailbox/anna"

// newMailboxFixture gives account a the domain b.example, and the mailbox anna with an alias in that domain.
func newMailboxFixture(t *testing.T) *moveFixture {
	f := newMoveFixture(t)
	f.do(assignDomainCmd("b.example", "a"))
	f.put(mailboxOfA("anna", "anna@a.example", "head@b.example"))
	return f
}

func mailboxOfA(login mail.Login, addresses ...mail.Address) directory.Account {
	return directory.Account{Login: login, Owner: "a", MailAddresses: addresses, Quota: 1 << 20}
}

func putCmd(a directory.Account) Command {
	return cmd(directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}})
}

func (f *moveFixture) put(a directory.Account) {
	f.t.Helper()
	if err := f.do(putCmd(a)).([]directory.PutResult)[0].Err(); err != nil {
		f.t.Fatal(err)
	}
}

func (f *moveFixture) dir() directory.Reader { return directory.Reader{R: f.db} }

func (f *moveFixture) record(login mail.Login) *directory.Account {
	f.t.Helper()
	a, err := f.dir().StoredAccount(login)
	if err != nil {
		f.t.Fatal(err)
	}
	return a
}

func (f *moveFixture) removeMailbox(login mail.Login) {
	m := *f.record(login)
	m.Removed = 1
	f.put(m)
}

func (f *moveFixture) wantUser(address mail.Address, want mail.Login) {
	f.t.Helper()
	d, err := f.dir().Lookup(address)
	if err != nil || (d.User == nil) != (want == "") || d.User != nil && d.User.Login != want {
		f.t.Errorf("%s leads to %+v (%v), want %q", address, d.User, err, want)
	}
}

func (f *moveFixture) count(q spool.QueueName) int {
	return len(slices.Collect(spool.Reader{R: f.db}.Messages(q, 0, new(error))))
}

func (f *moveFixture) verifyMailboxes() {
	f.t.Helper()
	if _, err := f.dir().CheckMailboxes(func(fault string) { f.t.Error(fault) }); err != nil {
		f.t.Error(err)
	}
	f.verify()
}

func TestMailboxesLeaveAndReturnWithTheirDomain(t *testing.T) {
	for name, leave := range map[string]Command{"removed": cmd(directory.RemoveDomain{Name: "a.example"}), "given away": assignDomainCmd("a.example", "bb")} {
		t.Run(name, func(t *testing.T) {
			f := newMailboxFixture(t)
			f.put(mailboxOfA("bob", "bob@a.example", "taken@b.example"))
			f.put(mailboxOfA("gone", "gone@a.example"))
			f.removeMailbox("gone")
			f.enqueueTo(annaQueue)
			f.do(leave)
			f.wantUser("anna@a.example", "")
			f.wantUser("head@b.example", "")
			f.put(mailboxOfA("carl", "taken@b.example"))
			f.do(cmd(directory.RemoveDomain{Name: "b.example"}))
			f.do(assignDomainCmd("b.example", "a"))
			f.wantUser("head@b.example", "")

			f.do(assignDomainCmd("a.example", "a"))
			for address, login := range map[mail.Address]mail.Login{"anna@a.example": "anna", "head@b.example": "anna", "bob@a.example": "bob", "taken@b.example": "carl", "gone@a.example": ""} {
				f.wantUser(address, login)
			}
			if n := f.count(annaQueue); n != 1 {
				t.Errorf("anna has %d messages", n)
			}
			f.verifyMailboxes()
		})
	}
}

func TestAliasReturnsWithALaterDomain(t *testing.T) {
	f := newMailboxFixture(t)
	f.do(cmd(directory.RemoveDomain{Name: "a.example"}))
	f.do(cmd(directory.RemoveDomain{Name: "b.example"}))
	f.do(assignDomainCmd("a.example", "a"))
	f.wantUser("anna@a.example", "anna")
	f.do(assignDomainCmd("b.example", "a"))
	f.wantUser("head@b.example", "anna")
}

func TestPurgeDestroysOnlyARemovedMailbox(t *testing.T) {
	f := newMailboxFixture(t)
	f.do(cmd(credentials.Put{Items: []credentials.Item{{Login: "anna", Hash: "$6$hash"}}, By: "test"}))
	f.do(cmd(folders.Index{Login: "anna", Cluster: "one", Limit: 100}))
	for range purgeMessageBatch + 1 {
		f.enqueueTo(annaQueue)
	}
	f.enqueueTo("quarantine/anna", movingMailbox)
	purge := directory.RemoveAccount{Login: "anna", Purge: true}
	f.wantError(cmd(purge), mail.Conflict, "is in use")
	f.wantError(cmd(directory.RemoveAccount{Login: "a", Purge: true}), mail.NotFound, "no mailbox")
	before := f.at
	f.removeMailbox("anna")
	f.wantError(cmd(directory.RemoveAccount{Login: "anna", Purge: true, Cutoff: before}), mail.Conflict, "was not purged")
	for cutoff, want := range map[mail.Time]int{before: 0, f.at: 1} {
		if due, err := f.dir().MailboxesRemovedUntil(cutoff, 10); len(due) != want || err != nil {
			t.Errorf("%q are due (%v), want %d", due, err, want)
		}
	}
	if f.do(cmd(purge)); f.count(annaQueue) != 1 {
		t.Errorf("%d messages are left after one batch", f.count(annaQueue))
	}
	f.do(cmd(purge))
	for _, k := range RecordKinds {
		for _, owner := range []string{"anna", "mailbox/anna", "quarantine/anna"} {
			if field, _ := k.OwnerField(); field != "" && slices.Contains([]string{"A/", "Ps/", "m/", "q/", "Ce/", "Cf/", "za/"}, k.Prefix) {
				if left, _ := kv.Any(f.db, k.KeysOf(owner)); left {
					t.Errorf("records of %s are left under %s", owner, k.Prefix)
				}
			}
		}
	}
	if f.count(movingMailbox) != 1 {
		t.Error("the owner has lost its copy")
	}
	f.verifyMailboxes()
}

func TestAccountRemovalCoversOnlyEmptyMailboxes(t *testing.T) {
	f := newMailboxFixture(t)
	for i := range deleteMailboxBatch + 1 {
		f.put(mailboxOfA(mail.Login(fmt.Sprint("a", i)), mail.Address(fmt.Sprint(i, "@a.example"))))
	}
	f.enqueueTo(annaQueue)
	remove := cmd(directory.RemoveAccount{Login: "a"})
	f.wantError(remove, mail.Conflict, "still has domains")
	f.do(cmd(directory.RemoveDomain{Name: "a.example"}))
	f.do(cmd(directory.RemoveDomain{Name: "b.example"}))
	f.wantError(remove, mail.Conflict, "bsmtpd domain purge a.example")
	f.do(cmd(directory.RemoveAccount{Login: "anna", Purge: true}))
	f.do(remove)
	f.do(remove)
	f.wantError(remove, mail.NotFound, "no account")

	f.do(accountCmd("a", 1000))
	f.do(assignDomainCmd("a.example", "a"))
	f.wantUser("0@a.example", "")
	if logins, _ := f.dir().MailboxLogins("a"); len(logins) > 0 {
		t.Errorf("the new account has the mailboxes %q", logins)
	}
	f.verifyMailboxes()
}

func TestMailboxSessionsEnd(t *testing.T) {
	for name, end := range map[string]func(*moveFixture){
		"owner disabled":  func(f *moveFixture) { f.put(directory.Account{Login: "a", Inactive: "unpaid"}) },
		"mailbox removed": func(f *moveFixture) { f.removeMailbox("anna") },
		"domain removed":  func(f *moveFixture) { f.do(cmd(directory.RemoveDomain{Name: "a.example"})) },
	} {
		f, digest := newMailboxFixture(t), users.Digest{1}
		f.do(cmd(users.StartSession{Session: users.Session{Principal: users.AccountPrincipal("anna"), OwnerCreated: f.record("anna").Created}, Digest: digest, Lifetime: time.Hour}))
		end(f)
		if s, err := (users.Reader{R: f.db}).Session(digest); s != nil || err != nil {
			t.Errorf("%s: the session is %+v (%v)", name, s, err)
		}
	}
}

func TestMailboxHasNoSettingsOfAnAccount(t *testing.T) {
	f := newMailboxFixture(t)
	for _, c := range []any{relay.PutServer{Login: "anna", Name: "printer", MaxServers: 1}, policy.Put{Scope: policy.Scope{Login: "anna"}, Set: policy.Settings{"spam": "reject"}},
		events.SetEnabled{Login: "anna", Enabled: true}, events.AddHook{Login: "anna"}, users.AssignPartner{Login: "anna", Partner: "reseller"}} {
		f.wantError(cmd(c), mail.Invalid, "use its account a")
	}
	f.wantError(cmd(move.Begin{Login: "anna", ID: "alone", To: move.Peer{URL: "https://two.example"}, Secret: moveSecret}), mail.Conflict, "bsmtpd account move a")

	f.do(cmd(relay.PutServer{Login: "bb", Name: "printer", MaxServers: 1}))
	if err := f.do(putCmd(mailboxOfA("bb", "bb@a.example"))).([]directory.PutResult)[0].Err(); mail.KindOf(err) != mail.Conflict {
		t.Errorf("converting an account with a sending account returned %v", err)
	}
}

func TestMailboxesAreFrozenAndForwardedWithTheirOwner(t *testing.T) {
	f := newMailboxFixture(t)
	f.put(mailboxOfA("gone", "gone@a.example"))
	f.removeMailbox("gone")
	f.do(cmd(folders.Index{Login: "anna", Cluster: "one", Limit: 100}))
	f.enqueueTo(annaQueue, "mailbox/gone")
	f.do(cmd(folders.AcquireLease{Login: "anna", Node: "n"}))
	f.begin()
	if res := f.do(cmd(move.Close{Ref: f.ref})).(move.CloseResult); res.Closed {
		t.Error("the account closes during a user's POP3 session")
	}
	f.do(cmd(move.Close{Ref: f.ref, Force: true}))
	f.wantError(mailCmd("body", annaQueue), mail.Limit, "is being moved")
	f.do(cmd(move.StartForwarding{Ref: f.ref}))
	for _, c := range []Command{putCmd(mailboxOfA("anna", "anna@a.example")), putCmd(mailboxOfA("new", "new@a.example")), putCmd(mailboxOfA("bb", "bb@a.example")),
		cmd(directory.RemoveAccount{Login: "gone", Purge: true}), cmd(folders.Manage{Login: "anna", Op: folders.Create, Name: "Work"})} {
		f.wantError(c, mail.Conflict, "has moved")
	}
	if due, _ := f.dir().MailboxesRemovedUntil(f.at, 10); len(due) > 0 {
		t.Errorf("%q of a moved account are due", due)
	}

	id := f.enqueueTo(annaQueue).ID
	if next, _, err := f.NextToForward(f.outgoing(), f.at); next == nil || next.ID != id {
		t.Fatalf("the next message is %+v (%v)", next, err)
	}
	wantRoom := func(quota int64, want bool) {
		t.Helper()
		if room, err := f.HasRoom("anna", quota); room != want || err != nil {
			t.Errorf("HasRoom with a quota of %d bytes = %v, %v", quota, room, err)
		}
	}
	wantRoom(26, false)
	wantRoom(27, true)
	f.do(cmd(move.End{Ref: f.ref}))
	f.repeat(cmd(move.DeleteCopy{Ref: f.ref}), func(o *move.Outgoing) bool { return o.CopyDeleted })
	f.wantError(cmd(move.Finish{Ref: f.ref}), mail.Conflict, "still has mail to forward")
	f.do(cmd(move.Report{Ref: f.ref, Forwarded: &spool.Item{Queue: annaQueue, ID: id}, FullMailboxes: []mail.Login{"anna"}}))
	wantRoom(1000, false)
	f.removeMovedAccount()
	if f.record("anna") != nil || f.record("gone") != nil {
		t.Error("a mailbox is left")
	}
	f.verifyMailboxes()
}

func TestForwardedMailCannotReachAnotherAccount(t *testing.T) {
	f := newMailboxFixture(t)
	in := move.Incoming{Ref: f.ref, Phase: move.Opened, SecretHash: moveSecret.Hash()}
	if err := (kv.Direct{Store: f.db}).Set([]byte("Mi/a/first"), kv.Encode(in)); err != nil {
		t.Fatal(err)
	}
	forward := func(q spool.QueueName) Command {
		c := cmd(intake.Message{Mail: spool.EnqueueFiltered{Enqueue: enqueueOf("body", q)}, Forwarded: &move.Receipt{Ref: f.ref, Key: move.MessageKey{Queue: q}}})
		c.data = []byte("body")
		return c
	}
	f.do(forward(annaQueue))
	f.wantError(forward("mailbox/bb"), mail.Conflict, "not a queue of account a")
}

func TestSalvageRebuildsMailboxes(t *testing.T) {
	for _, lost := range []string{"A/a", "Au/", "au/"} {
		f := newMailboxFixture(t)
		f.enqueueTo(annaQueue)
		tx := kv.Direct{Store: f.db}
		if err := kv.DeleteAll(tx, kv.Prefix(lost)); err != nil {
			t.Fatal(err)
		}
		faults := 0
		if f.dir().CheckMailboxes(func(string) { faults++ }); faults == 0 {
			t.Errorf("the loss of %s is not detected", lost)
		}
		s, err := NewSalvage(tx, kv.Gaps{{Range: kv.Prefix(lost)}}, 0, func(spool.Finding) {})
		if err == nil {
			err = s.Finish(f.at)
		}
		if err != nil {
			t.Fatal(err)
		}
		f.wantUser("anna@a.example", "anna")
		f.wantUser("head@b.example", "anna")
		f.wantError(cmd(directory.RemoveAccount{Login: "anna"}), mail.Conflict, "still holds 1 messages")
		f.verifyMailboxes()
	}
}
