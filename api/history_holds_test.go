package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// A message's history shows the holds that delayed it, but not those from before it arrived or after it left.
func TestHistoryShowsWhoHeldTheMessage(t *testing.T) {
	fx := newHealthyFixture(t)
	var ids []mail.ID
	arrive := func() {
		noError(t, fx.apply(func(txn *spool.Txn) error {
			id := txn.NewID()
			ids = append(ids, id)
			historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: id}
			return historyWriter.RecordArrival(id, &history.Attempt{Login: "jansen", From: "anna@shop.example", To: []mail.Address{"info@jansen.example"}})
		}))
	}
	audit := func(action, object, after, reason string) {
		fx.clockOffset += time.Minute
		noError(t, fx.apply(func(txn *spool.Txn) error {
			return directory.AuditRecord{By: "root@admin.sock", Action: action, Object: object, After: after, Reason: reason}.Apply(txn.Tx, txn.Now)
		}))
	}
	audit("queue hold", "account/jansen", "", "before it came")
	fx.clockOffset += time.Minute
	arrive()
	arrive()
	audit("queue hold", "2 messages", fmt.Sprintf("account/jansen %s\naccount/pietersen %s", ids[0], ids[1]), "looks odd")
	audit("queue release", fmt.Sprintf("account/jansen %s", ids[0]), fmt.Sprintf("account/jansen %s", ids[0]), "")
	audit("queue hold", "account/pietersen", "", "another's")
	audit("queue hold", "account/jansen", "", "his server is ill")
	for i, want := range []string{"held looks odd; let-go ; held his server is ill", "held his server is ill"} {
		trace, err := fx.admin.MessageHistory(fx.ctx(), ids[i].String())
		noError(t, err)
		var got []string
		for _, h := range trace.Rows[0].Holds {
			got = append(got, h.What+" "+h.Words)
		}
		if s := strings.Join(got, "; "); s != want {
			t.Errorf("message %d: %q, want %q", i, s, want)
		}
	}
}
