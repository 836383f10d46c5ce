package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/spool"
)

func TestCustomersDoNotSeeStaffReasonsOrWhoComplained(t *testing.T) {
	const secret = "hushhush"
	fx := newFixture(t)
	fx.addAccount("jansen")
	ctx := fx.ctx()
	held := fx.enqueue("account/jansen", "a@x.example", "info@jansen.example", 10, time.Hour)
	removed := fx.enqueue("account/jansen", "a@x.example", "info@jansen.example", 10, time.Hour)
	fx.must(fx.admin.Act(ctx, wire.Action{Action: "hold", IDs: []string{held}, Reason: secret}, nil))
	fx.must(fx.admin.Act(ctx, wire.Action{Action: "remove", IDs: []string{removed}, Reason: secret}, nil))
	noError(t, fx.admin.HoldQueue(ctx, "account/jansen", wire.QueueHold{Reason: secret}))
	noError(t, fx.admin.Suspend(ctx, wire.Suspension{Scope: "all", Reason: secret}))
	fx.must(fx.admin.SetAccount(ctx, "jansen", wire.AccountPatch{Inactive: new(secret)}))
	noError(t, fx.apply(func(txn *spool.Txn) error {
		return directory.AuditRecord{By: "person/eva", Action: "queue hold", Object: "account/jansen", Reason: secret}.Apply(txn.Tx, txn.Now)
	}))
	noError(t, fx.apply(func(txn *spool.Txn) error {
		message := relay.FeedbackID{Client: relay.Client{Login: "jansen"}, Submitted: txn.Now}
		return errOf(relay.RecordComplaint{Message: message, Detail: "mail.example <" + secret + ">", Min: 1}.Apply(txn.Tx, txn.Now))
	}))

	noError(t, fx.setTokens("staff read "+digest("staff"), "own admin "+digest("own")+" jansen"))
	get := func(token, path string) string {
		_, text := fx.rawRequest(fx.tcp.URL, "GET", wire.Prefix+path, "", "Authorization", "Bearer "+token)
		return text
	}
	for _, path := range []string{
		"/accounts", "/accounts/jansen", "/accounts/jansen/trail", "/accounts/jansen/explain?dns=false&probe=false&locale=en",
		"/accounts/jansen/relay-servers", "/customers", "/export/accounts", "/queues", "/queues/account/jansen", "/delivery/suspensions",
		"/messages/" + held, "/messages/" + removed, "/relay/explain?of=jansen&locale=en",
	} {
		if text := get("staff", path); !strings.Contains(text, secret) {
			t.Errorf("%s: staff get no reason: %s", path, text)
		}
		if text := get("own", path); strings.Contains(text, secret) {
			t.Errorf("%s: the customer gets %s", path, text)
		}
	}
}
