package transfer

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/move/records"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/test/tier"
)

// The user mailboxes of the account. The last one is removed.
var mailboxes = []mail.Login{"anna", "bob", "zeno"}

func (f *fixture) putMailbox(m mail.Login, removed mail.Time) {
	f.putAccount(directory.Account{Login: m, Owner: login, MailAddresses: []mail.Address{mail.Address(m) + "@jansen.example"}, Quota: 1 << 30, Removed: removed})
}

func (f *fixture) addMailboxes() {
	for _, m := range mailboxes {
		f.putMailbox(m, 0)
		address := mail.Address(m) + "@jansen.example"
		f.do(relay.PutForward{Login: login, From: address, To: []mail.Address{"me@home.example"}, KeepCopy: true, MaxForwards: 10, By: "test"})
		account, _ := f.node.Directory().Account(m)
		propose(f, credentials.Put{By: "test", Items: []credentials.Item{{Login: m, Hash: "$6$hash"}}})
		f.do(users.PutTOTP{Principal: users.AccountPrincipal(m), Secret: "ABCDEFGHIJKLMNOP", OwnerCreated: account.Created, By: "test"})
		f.ok(f.node.IndexFolders(f.Context(), folders.Index{Login: m, Limit: folders.MaxIndexBatch}))
		f.do(folders.Manage{Login: m, Op: folders.Create, Name: "Folder of " + string(m)})
		for i := range 4 {
			f.receive(text(fmt.Sprint(m, i), 300+i), target(spool.MailboxQueue(m), address))
		}
		f.receive(text("spam for "+string(m), 500), target(spool.QuarantineQueue(m), address), target(mailboxQueue, "jan@isp.example"))
		f.ok(f.node.DeleteMail(f.Context(), folders.Delete{Selection: folders.Selection{Login: m, Folder: folders.Inbox, UIDs: []folders.UID{2}}, By: "IMAP", KeepLimit: 1 << 30}))
	}
	f.putMailbox("zeno", 1)
}

// mailboxState returns what must be the same for the mailboxes in any cluster.
func (f *fixture) mailboxState() map[string]string {
	all := f.state("Au/", "Aw/", "au/", "l/", "Ps/", "Pf/")
	maps.DeleteFunc(all, func(key, _ string) bool { return strings.Contains(key, string(neighbor)) })
	for _, m := range append(slices.Clone(mailboxes), login) {
		for i, line := range f.viewOf(m) {
			all[fmt.Sprint(m, i)] = line
		}
	}
	f.ok(f.node.Directory().CheckMailboxes(func(fault string) { f.Error(fault) }))
	f.verify()
	return all
}

func TestMailboxesMoveAwayAndBackWithTheirAccount(t *testing.T) {
	tier.LongUnderRace(t)
	a, b := newPair(t)
	a.addMailboxes()
	want := a.mailboxState()
	away := begin(a, b, "away")
	away.copyBodies()
	away.close()
	batches, _ := away.export("abandoned")
	b.must(away.store(batches[0]))
	away.complete()
	b.wantState(b.mailboxState(), want)
	for address, want := range map[mail.Address]bool{"anna@jansen.example": true, "zeno@jansen.example": false} {
		if got, err := b.node.Relay().HasForward(login, address); got != want || err != nil {
			t.Errorf("the outside copy of %s has moved: %t, %v", address, got, err)
		}
	}

	b.receive(text("abroad", 800), target(spool.MailboxQueue("anna"), "anna@jansen.example"))
	for i := range 25 { // more than one command clears
		b.putMailbox(mail.Login(fmt.Sprint("pupil", i)), 0)
	}
	want = b.mailboxState()
	back := begin(b, a, "back")
	plan, err := b.src.Plan(t.Context(), login)
	b.must(err)
	for !propose(a, move.Reserve{ID: back.ref.ID, Account: plan.Account, Final: true, By: "test"}).Ready {
		a.do(move.DeleteCopy{Ref: away.ref})
		a.do(move.Finish{Ref: away.ref})
	}
	back.complete()
	a.wantState(a.mailboxState(), want)
}

func TestMailboxLoginsAreReservedUntilTheMoveIsCanceled(t *testing.T) {
	a, b := newPair(t)
	a.addMailboxes()
	before := b.lasting()
	r := begin(a, b, "move")
	b.wantError(b.node.Directory().CheckOpen("anna"), mail.Limit, "is being moved")
	conflicts, err := move.Reader{R: b.node.Spool().R}.Conflicts("", &move.Candidate{Names: directory.Names{Login: "anna"}}, move.Version)
	if len(conflicts) == 0 {
		t.Errorf("another move can take the login: %v", err)
	}
	r.copyBodies()
	r.close()
	r.copyRecords("export")
	propose(b, move.Cancel{Ref: r.ref, By: "test"})
	r.finish()
	b.wantState(b.lasting(), before)

	b.putAccount(directory.Account{Login: "bob"})
	plan, err := a.src.Plan(t.Context(), login)
	a.must(err)
	if findings, err := b.dst.Check(plan); len(findings.Problems) != 1 || !strings.Contains(findings.Problems[0], "mailbox bob belongs to account bob") {
		t.Errorf("got %q, %v", findings.Problems, err)
	}
}

func TestBatchCannotPassOffAnotherAccountAsAMailbox(t *testing.T) {
	a, b := newPair(t)
	a.putMailbox("anna", 0)
	r := begin(a, b, "move")
	r.close()
	batches, _ := r.export("genuine")
	anna := records.Record{Kind: "mailbox", Name: []byte("anna")}
	account := func(owner mail.Login) records.Record {
		return records.Record{Kind: "A/*", Value: kv.Encode(directory.Account{Owner: owner, MailAddresses: []mail.Address{"anna@jansen.example"}, Quota: 1})}
	}
	for i, forged := range [][]records.Record{
		{{Kind: "mailbox", Name: []byte(neighbor)}},
		{{Kind: "mailbox", Name: []byte("ann")}},
		{anna, account(neighbor)},
		{anna, {Kind: "A/*", Value: kv.Encode(directory.Account{})}},
		{anna, {Kind: "Ps/*\x00"}},
		{anna, account(login), anna},
		{anna, account(login), {Kind: "d/*/", Name: []byte("jansen.example"), Value: kv.Encode(directory.Domain{})}},
	} {
		if err := r.store(forge(batches[0], fmt.Sprint(i), forged...)); err == nil || mail.KindOf(err) == mail.Unavailable {
			t.Errorf("batch %d returned %v", i, err)
		}
	}
	b.must(r.store(forge(batches[0], "valid", anna, account(login))))
}
