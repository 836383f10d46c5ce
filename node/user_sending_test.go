package node

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func (f holdFixture) addMailboxes(logins ...mail.Login) {
	for _, login := range logins {
		a := directory.Account{Login: login, Owner: "jansen", Quota: 1 << 20, MailAddresses: []mail.Address{mail.Address(login + "@jansen.example")}}
		results, err := command.Propose(f.t.Context(), f, directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: a}}})
		f.check(err)
		f.check(results[0].Err())
	}
}

// submit sends a message as a login, and requires an error that contains want, or none if want is empty.
func (f holdFixture) submit(want string, login mail.Login, from, author mail.Address, to ...mail.Address) mail.ID {
	f.t.Helper()
	text := "From: " + string(author) + "\r\nSubject: lunch\r\n\r\nAt noon?\r\n"
	id, err := f.node.smtpd.Submit(login, netip.MustParseAddr("127.0.0.1"), from, to, strings.NewReader(text), int64(len(text)), nil)
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		f.t.Fatalf("%s from <%s> as %s to %v: %v, want %q", login, from, author, to, err, want)
	}
	return id
}

func TestAMailboxUserSendsUnderTheOwnersAccount(t *testing.T) {
	const anna, bram, remote = "anna@jansen.example", "bram@jansen.example", "a@else.example"
	f := newHoldFixture(t)
	f.addMailboxes("anna", "bram")
	if owner := f.node.traces.OwnerOf("anna"); owner != "jansen" {
		t.Errorf("anna's sessions are traced under %q", owner)
	}
	for _, to := range []mail.Address{remote, bram} {
		f.submit("550 5.7.1 <bram@jansen.example>: not allowed as your envelope sender; send as anna@jansen.example", "anna", bram, anna, to)
		f.submit("550 5.7.1 <jansen@provider.example>: not allowed as your From", "anna", anna, "jansen@provider.example", to)
	}

	id := f.submit("", "anna", anna, anna, remote)
	entries, err := f.History().Lookup(history.AttemptID{ID: id}, "")
	if len(entries) != 1 || entries[0].Login != "anna" || !entries[0].Outbound {
		t.Errorf("history: %+v, %v", entries, err)
	}
	f.submit("", "jansen", anna, anna, anna, bram, "info@jansen.example")
	usage := slices.Collect(f.Relay().AllUsage(&err))
	if len(usage) != 1 || usage[0].Login != "jansen" || usage[0].Domain != "jansen.example" || usage[0].Out.Messages != 1 || usage[0].In.Messages != 1 {
		t.Errorf("usage: %+v, %v", usage, err)
	}
	if limits, err := f.Relay().Limits("jansen", relay.Plan{}, f.Now()); err != nil || limits[0].Used != 1 || limits[1].Used != 0 {
		t.Errorf("limits: %+v, %v", limits, err)
	}

	// A stolen password blocks only its user, unless it is the owner's.
	block := func(login mail.Login) {
		f.check(command.Do(t.Context(), f, relay.SetStatus{Client: relay.Client{Login: login}, Status: relay.Unsafe, By: "op"}))
	}
	block("anna")
	f.submit("server anna is blocked", "anna", anna, anna, remote)
	f.submit("", "bram", bram, bram, remote)
	block("jansen")
	f.submit("server jansen is blocked", "bram", bram, bram, remote)
}

func TestARuleForAnAccountCoversItsMailboxes(t *testing.T) {
	f := newHoldFixture(t)
	f.addMailboxes("anna")
	addRule := func(spec rulebook.Spec) {
		_, err := command.Propose(t.Context(), f, rulebook.Add{Spec: spec, By: "op", Reason: "fraud"})
		f.check(err)
	}
	addRule(rulebook.Spec{Action: rulebook.Hold, When: rulebook.Conditions{Account: "jansen"}})
	f.wantHeld("sent", "out/else.example", f.submit("", "anna", "anna@jansen.example", "anna@jansen.example", "a@else.example"), true)
	f.wantHeld("received", "mailbox/anna", f.store("mailbox/anna", invoice).ID, true)
	addRule(rulebook.Spec{Action: rulebook.Refuse, When: rulebook.Conditions{Account: "jansen", Direction: rulebook.Sent}})
	f.submit("a@else.example: 4", "anna", "anna@jansen.example", "anna@jansen.example", "a@else.example")
}

func TestAMirrorResendsToAMailboxThatWasAddedSince(t *testing.T) {
	const password = "a long mirror password"
	f, ctx := newHoldFixture(t), t.Context()
	service := f.node.mirror.Load()
	f.check(service.Configure(ctx, catalog.Configure{Login: "jansen", Domain: "jansen.example", By: "op"}, password))
	original := arrivalFor("mailbox/jansen", invoice)
	original.Enqueue.Targets[0].To = []mail.Recipient{{Address: "info@jansen.example"}, {Address: "anna+tag@jansen.example"}}
	_, err := f.StoreMessage(ctx, intake.Message{Mail: original}, strings.NewReader(invoice))
	f.check(err)
	f.addMailboxes("anna")
	f.store("mailbox/anna", invoice) // gets no copy

	m, err := service.Catalog().Mirror("jansen", "jansen.example")
	f.check(err)
	counts, err := service.Resend(ctx, m, catalog.ResendRequest{Until: f.Now().Add(time.Hour), Force: true}, password, "op")
	if err != nil || counts[catalog.Resend] != 1 {
		t.Fatalf("%v, %v", counts, err)
	}
	for state := (catalog.State{}); state.Resend == nil || state.Resend.Outcome == ""; time.Sleep(10 * time.Millisecond) {
		state, err = service.Catalog().State(m.Ref())
		f.check(err)
	}
	for queue, want := range map[spool.QueueName]mail.Address{"mailbox/anna": "anna+tag@jansen.example", "mailbox/jansen": "info@jansen.example"} {
		if got := slices.Collect(f.Spool().Messages(queue, 0, &err)); len(got) != 2 || len(got[1].To) != 1 || got[1].To[0].Address != want {
			t.Errorf("%s has %+v (%v)", queue, got, err)
		}
	}
}
