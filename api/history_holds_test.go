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

// Who asks why a message came so late has to see that somebody held it, and not what was done before it came or after it
// had left.
func TestAWayTellsWhoHeldTheMessage(t *testing.T) {
	w := well(t)
	var ids []mail.ID
	arrive := func() {
		run(t, w.apply(func(m *spool.Txn) error {
			id := m.NewID()
			ids = append(ids, id)
			past := history.Writer{Tx: m.Tx, Now: m.Now, CommandID: id}
			return past.RecordArrival(id, &history.Attempt{Login: "jansen", From: "anna@shop.example", To: []mail.Address{"info@jansen.example"}})
		}))
	}
	did := func(action, object, after, reason string) {
		w.ahead += time.Minute
		run(t, w.apply(func(m *spool.Txn) error {
			return directory.AuditRecord{By: "root@admin.sock", Action: action, Object: object, After: after, Reason: reason}.Apply(m.Tx, m.Now)
		}))
	}
	did("queue hold", "account/jansen", "", "before it came")
	w.ahead += time.Minute
	arrive()
	arrive()
	did("queue hold", "2 messages", fmt.Sprintf("account/jansen %s\naccount/pietersen %s", ids[0], ids[1]), "looks odd")
	did("queue release", fmt.Sprintf("account/jansen %s", ids[0]), fmt.Sprintf("account/jansen %s", ids[0]), "")
	did("queue hold", "account/pietersen", "", "another's")
	did("queue hold", "account/jansen", "", "his server is ill")
	for i, want := range []string{"held looks odd; let-go ; held his server is ill", "held his server is ill"} {
		way, err := w.admin.Way(w.ctx(), ids[i].String())
		run(t, err)
		var got []string
		for _, h := range way.Rows[0].Holds {
			got = append(got, h.What+" "+h.Words)
		}
		if s := strings.Join(got, "; "); s != want {
			t.Errorf("message %d: %q, want %q", i, s, want)
		}
	}
}
