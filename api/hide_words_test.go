package api

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/events"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func TestHelpdeskSeesNoWordsOfAMessage(t *testing.T) {
	const (
		inbound  = `content: words: 'secret', 'a "secret', 'it's\secret' (7.5), SPF pass (-0.2)`
		outbound = `words: 'a (secret', 'secret'` // has no points, and keeps brackets
		reply    = "550 5.7.1 rejected: " + inbound
	)
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.addUser("anna", "helpdesk")
	fx.addUser("sam", "support")
	fx.addUser("otto", "operator")
	fx.must(fx.admin.SetFeed(fx.ctx(), "jansen", true))
	fx.quarantineSpam("jansen", inbound, "x@jansen.example")
	fx.enqueue("out/else.example", "x@jansen.example", "y@else.example", 100, time.Hour)
	fx.failAttempt("out/else.example", reply, time.Minute)
	var id mail.ID
	now, to := fx.Now(), []mail.Address{"y@else.example"}
	noError(t, fx.apply(func(txn *spool.Txn) error {
		id = txn.NewID()
		w := history.Writer{Tx: txn.Tx, Now: now, CommandID: id}
		_, err := events.Publish(txn.Tx, txn.Now, events.GlobalState{}, "jansen", events.Event{Kind: events.Refused, Reason: outbound, Reply: reply})
		return errors.Join(err,
			w.RecordArrival(id, &history.Attempt{Login: "jansen", From: "x@jansen.example", To: to, Client: netip.MustParseAddr("192.0.2.10"), Verdict: history.Tag, Reason: inbound,
				Headers: history.NewHeaders("<1@jansen.example>", "", nil)}),
			w.RecordEvent("jansen", id, history.Event{Kind: history.Bounced, To: to, Text: reply}))
	}))
	header := wire.HeaderFields{Summary: []string{}, Received: []string{"from pc ([192.0.2.10]) by mx1.provider.example with ESMTP; " + now.Std().Format(time.RFC1123Z)}}

	for name, sees := range map[string]bool{"anna": false, "sam": false, "otto": true} {
		token := fx.sessionToken(name, longPassword)
		check, err := fx.clientWithToken(token).CheckHeader(fx.ctx(), header)
		noError(t, err)
		encoded, _ := json.Marshal(check)
		responses := map[string]string{"/header/check": string(encoded)}
		for _, path := range []string{"/history", "/history/" + id.String(), "/find?q=x@jansen.example", "/find?q=%3C1@jansen.example%3E", "/accounts/jansen/events", "/quarantine", "/queues"} {
			responses[path] = fx.request(http.MethodGet, wire.Prefix+path, token, "").Body.String()
		}
		noError(t, fx.clientWithToken(token).Impersonate(fx.ctx(), "jansen", "ticket 4711"))
		responses["as the customer"] = fx.request(http.MethodGet, wire.Prefix+"/history", token, "jansen").Body.String()
		for path, text := range responses {
			first, _, _ := strings.Cut(text, "\n")
			if strings.Contains(text, "secret") != sees || !strings.Contains(text, "SPF pass") || !json.Valid([]byte(first)) {
				t.Errorf("%s, %s: %s", name, path, text)
			}
		}
	}
}
