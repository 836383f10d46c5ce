package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func TestTopicReportListsWhatAFindingAbbreviates(t *testing.T) {
	fx := newFixture(t)
	for i := range 8 {
		login := fmt.Sprint("customer", i)
		fx.addAccount(login)
		fx.enqueue("account/"+login, "a@x.example", "info@"+login+".example", 100, 13*time.Hour)
		fx.failAttempt("account/"+login, "451 4.3.0 try later", 0)
	}
	r, err := fx.admin.TopicReport(fx.ctx(), string(wire.TopicDeferringServers), 5, 2)
	if err != nil || len(r.Findings) != 1 || !strings.HasSuffix(r.Findings[0].Found, "and 3 more") || r.Total != 8 || fmt.Sprint(r.Affected) != "[{customer5 } {customer6 }]" {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestFilterStatsSayWhereTheirDataBegins(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	now := fx.Now()
	past := now.Add(-5 * 24 * time.Hour)
	fx.must(nil, fx.apply(func(txn *spool.Txn) error {
		id := mail.NewID(1000, 0)
		w := history.Writer{Tx: txn.Tx, Now: past, CommandID: id, CountVerdicts: true}
		return w.RecordArrival(id, &history.Attempt{Login: "smit", To: []mail.Address{"info@smit.example"}})
	}))
	account, err := fx.Directory().Account("jansen")
	fx.must(nil, err)
	for login, want := range map[mail.Login]mail.Time{"": past, "jansen": account.Created} {
		if stats, err := fx.admin.FilterStats(fx.ctx(), login, 14); err != nil || stats.Since != want.Std().UTC().Format(time.DateOnly) || len(stats.Days) != 14 {
			t.Errorf("account %q: %+v, %v", login, stats, err)
		}
	}
}
