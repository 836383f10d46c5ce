package api

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// newHistoryFixture records one message per hour, alternating between jansen and pietersen. Every third is
// rejected.
func newHistoryFixture(t *testing.T, hours int) (fx *fixture, begin time.Time) {
	fx = newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.addAccount("pietersen", "192.0.2.11")
	begin = time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	noError(t, fx.apply(func(txn *spool.Txn) error {
		for i := range hours {
			id := txn.NewID()
			historyWriter := history.Writer{Tx: txn.Tx, Now: mail.At(begin.Add(time.Duration(i) * time.Hour)), CommandID: id}
			login := mail.Login([]string{"jansen", "pietersen"}[i%2])
			a := history.Attempt{Login: login, From: mail.Address(fmt.Sprintf("from%d@shop.example", i)), To: []mail.Address{mail.Address("Info@" + login + ".example")},
				Client: netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}), Score: 735}
			if i%3 == 0 {
				a.Verdict, a.Reason, a.Count, a.PrefixBits, a.Duration = history.Reject, "no such user", 12, 24, 30_000_000
				if err := historyWriter.RecordRefusals(id, history.RecordRefusals{Attempts: []history.Attempt{a}}); err != nil {
					return err
				}
			} else if err := historyWriter.RecordArrival(id, &a); err != nil {
				return err
			}
		}
		return nil
	}))
	return fx, begin
}

func (fx *fixture) history(f wire.HistoryFilter, p client.Page) string {
	fx.t.Helper()
	var out []string
	for _, r := range collect(fx.t, fx.admin.History(fx.ctx(), f, p)) {
		out = append(out, strings.TrimSuffix(strings.TrimPrefix(r.Sender, "from"), "@shop.example"))
	}
	return strings.Join(out, " ")
}

func TestTheHistoryIsSearched(t *testing.T) {
	fx, begin := newHistoryFixture(t, 12)
	for _, c := range []struct {
		f    wire.HistoryFilter
		want string
	}{
		{wire.HistoryFilter{}, "11 10 9 8 7 6 5 4 3 2 1 0"},
		{wire.HistoryFilter{Account: "Jansen"}, "10 8 6 4 2 0"},
		{wire.HistoryFilter{To: "info@jansen.example", State: "waiting"}, "10 8 4 2"},
		{wire.HistoryFilter{To: "info@"}, "11 10 9 8 7 6 5 4 3 2 1 0"},
		{wire.HistoryFilter{Domain: "pietersen.example", Verdict: []string{"reject", "defer"}}, "9 3"},
		{wire.HistoryFilter{Domain: "nobodys.example"}, ""},
		{wire.HistoryFilter{From: "FROM7@shop.example"}, "7"},
		{wire.HistoryFilter{Client: "192.0.2.8"}, "9 8 6 3 0"}, // aggregated attempts match by network
		{wire.HistoryFilter{Since: begin.Add(9 * time.Hour)}, "11 10 9"},
		{wire.HistoryFilter{Since: begin.Add(3 * time.Hour), Until: begin.Add(5 * time.Hour)}, "5 4 3"},
	} {
		if got := fx.history(c.f, client.Page{}); got != c.want {
			t.Errorf("%+v: %s, want %s", c.f, got, c.want)
		}
	}
	rows := collect(t, fx.admin.History(fx.ctx(), wire.HistoryFilter{}, client.Page{Limit: 4}))
	last := rows[len(rows)-1]
	if got := fx.history(wire.HistoryFilter{}, client.Page{After: last.ID + ":" + string(last.Account), Limit: 3}); got != "7 6 5" {
		t.Errorf("the next page has %s", got)
	}
	many := rows[2]
	if !strings.HasSuffix(many.ID, "-1") || many.Times != 12 || many.Client != "192.0.2.0/24" || many.First == nil || many.Time.Sub(*many.First) != 30*time.Second || many.Score != 7.35 {
		t.Errorf("%+v", many)
	}
	for _, r := range rows {
		trace, err := fx.admin.MessageHistory(fx.ctx(), strings.ToLower(r.ID))
		if err != nil || len(trace.Rows) != 1 || trace.Rows[0].Sender != r.Sender {
			t.Errorf("%s: %+v, %v", r.ID, trace, err)
		}
	}
}

func TestInvalidHistoryQueriesAreRejected(t *testing.T) {
	fx, _ := newHistoryFixture(t, 1)
	for query, want := range map[string]string{
		"?account=nobody":    "there is no account nobody",
		"?client=here":       "not an IP address or a network",
		"?verdict=bad":       `verdict \"bad\" is unknown; use accept, tag, quarantine, reject, defer`,
		"?state=lost":        `state \"lost\" is unknown; use waiting, delivered`,
		"?after=x":           "use the ID:ACCOUNT",
		"?domain=-":          "hyphen",
		"?since=yesterday":   "since",
		"/nothing":           "is not a queue ID",
		"/000000000S002-0":   "is not a history ID",
		"/000000000S002-700": "history entry 000000000S002-700 not found",
	} {
		if code, text := fx.rawAdmin("GET", wire.Prefix+"/history"+query, ""); code/100 != 4 || !strings.Contains(text, want) {
			t.Errorf("%s: %d %s, want %q", query, code, text, want)
		}
	}
}

// A domain was removed by mistake and added again. Rejections from the meantime belong to no account, but must be
// found when the customer asks what was missed.
func TestWhatWasRefusedWhileADomainWasAwayIsFound(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	noError(t, fx.apply(func(txn *spool.Txn) error {
		historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: txn.NewID()}
		return historyWriter.RecordRefusals(txn.NewID(), history.RecordRefusals{Attempts: []history.Attempt{{From: "anna@shop.example", To: []mail.Address{"info@jansen.example"}, Verdict: history.Reject, Reply: "554 5.7.1 relay access denied"}}})
	}))
	if got := collect(t, fx.admin.History(fx.ctx(), wire.HistoryFilter{To: "info@jansen.example"}, client.Page{})); len(got) != 1 {
		t.Errorf("found: %+v", got)
	}
}
