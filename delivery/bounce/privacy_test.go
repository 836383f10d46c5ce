package bounce

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// privateFailure returns a failed destination whose address, reply and server all contain the word "private".
func privateFailure(rcpts ...mail.ForwardedRcpt) spool.DSNRecipient {
	return spool.DSNRecipient{Address: "bob@private.example", Action: spool.NotifyFailed, Cause: spool.FailRemote,
		Reply:  mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "<bob@private.example> is unknown"},
		Remote: "mx.private.example", Forwarding: &mail.Forwarding{Rcpts: rcpts}}
}

func TestADSNNamesOnlyTheAddressesThatItsSenderUsed(t *testing.T) {
	team := mail.ForwardedRcpt{Address: "team@firm.example", Copies: 2}
	bob := mail.ForwardedRcpt{Address: "bob@firm.example", Copies: 1}
	delayed := privateFailure(team)
	delayed.Action = spool.NotifyDelayed
	for name, c := range map[string]struct {
		to               []spool.DSNRecipient
		status           string
		entries, partial int
	}{
		"a forward":     {[]spool.DSNRecipient{privateFailure(bob)}, "5.1.1", 1, 0},
		"one member":    {[]spool.DSNRecipient{privateFailure(team)}, "5.1.1", 1, 1},
		"all members":   {[]spool.DSNRecipient{privateFailure(team), privateFailure(team)}, "5.1.1", 1, 0},
		"two addresses": {[]spool.DSNRecipient{privateFailure(team, bob)}, "5.1.1", 2, 1},
		"a delay":       {[]spool.DSNRecipient{delayed}, "4.4.7", 1, 1},
	} {
		dsn := pendingDSN()
		dsn.To = c.to
		n, err := Compose(dsn, strings.NewReader(original), testOptions())
		if err != nil {
			t.Fatal(err)
		}
		text := strings.Join(strings.Fields(string(n.Body)), " ")
		for part, want := range map[string]int{"private": 0, "Remote-MTA": 0, "typos": 0, "only some of them": c.partial,
			"@firm.example>": c.entries, "@firm.example Action:": c.entries, "Status: " + c.status: c.entries} {
			if got := strings.Count(text, part); got != want {
				t.Errorf("%s: %q occurs %d times, want %d:\n%s", name, part, got, want, n.Body)
			}
		}
	}
}

func TestADSNHidesTheDestinationOfMailFromBeforeTheUpgrade(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.forwards = map[mail.Address]*relay.Expansion{"Jansen@klant.example": {Targets: make([]relay.Target, 1)}}
		f.addFailure(1, "els@example.org", "private")
		time.Sleep(time.Minute)
		if sent := f.sentTo("els@example.org"); len(sent) != 1 || strings.Contains(sent[0], "private") {
			t.Errorf("sent %q", sent)
		}
	})
}

func TestAnOlderDSNShowsAUserOnlyTheirOwnDestination(t *testing.T) {
	firm := &directory.Account{Login: "firm"}
	anna := recipient.Result{Account: firm, User: &directory.Account{Login: "anna"}}
	anna.Expansion = &relay.Expansion{
		Steps: map[mail.Address]relay.Step{"anna@firm": {Account: "firm"}, "x@other": {Account: "other"}},
		Targets: []relay.Target{
			{To: "anna@home", Forwarder: "anna", Via: []mail.Address{"anna@firm"}},
			{To: "x@home", Forwarder: "anna", Via: []mail.Address{"anna@firm", "x@other"}},
		},
	}
	for to, want := range map[mail.Address]bool{"anna@home": true, "x@home": false} {
		if got := isForwarder(&anna, &anna, to); got != want {
			t.Errorf("%s is shown: %t", to, got)
		}
	}
}
