package portal

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
)

// Somebody forges a customer's own domain, we keep it, hold it and let it go: he reads all of it, and no name of ours.
func TestACustomerReadsTheWholeWayOfAForgedMessage(t *testing.T) {
	at := func(n int64) time.Time { return time.Unix(n, 0) }
	row := wire.HistoryRow{ID: "000000000S002", Time: at(1), Account: "jansen", Sender: "boss@jansen.example", Recipients: []string{"info@jansen.example"}, Verdict: "quarantine", Score: 0.2,
		Reason: "it names jansen.example as its author, and was sent by somebody else", Cause: "own-domain", State: "delivered",
		Events: []wire.HistoryEvent{{Time: at(2), What: "released", By: "root@admin.sock"}, {Time: at(5), What: "delivered", By: "mail.jansen.example"}},
		Holds:  []wire.HistoryEvent{{Time: at(3), What: "held", By: "token:desk", Words: "one moment"}, {Time: at(4), What: "let-go", By: "account/jansen"}}}
	kept := wire.Quarantined{QueueID: row.ID, Account: "jansen", Sender: row.Sender, Recipients: row.Recipients, Score: 0.2, Reason: row.Reason, Cause: row.Cause}
	calls := everything()
	calls["GET /history/"+row.ID], calls["GET /quarantine"], calls["GET /quarantine/"+row.ID] = wire.History{Rows: []wire.HistoryRow{row}}, []any{kept}, []wire.Quarantined{kept}
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	for path, says := range map[string][]string{
		"/my/history/" + row.ID: {"<b>Quarantined</b>", "Released from quarantine", "your provider", "Placed on hold", "one moment", "Released from hold", ">you<", "Delivered to your mail server",
			"mail.jansen.example", "claims to be from your domain"},
		"/my/quarantine":           {">Forged sender<", "claims to be from your domain"},
		"/my/quarantine/" + row.ID: {">Forged sender<", "claims to be from your domain"},
	} {
		code, text, _ := d.ask(path, nil)
		if code != http.StatusOK {
			t.Fatalf("%s: %d %s", path, code, text)
		}
		for at := 0; len(says) > 0; says = says[1:] { // in this order
			i := strings.Index(text[at:], says[0])
			if i < 0 {
				t.Errorf("%s does not say %q, or not there", path, says[0])
				break
			}
			at += i
		}
		for _, not := range []string{"admin.sock", "token:", "0.2 points", "Suspected spam"} {
			if strings.Contains(text, not) {
				t.Errorf("%s says %q", path, not)
			}
		}
	}
}

// Whoever gives the address that his server has at home reads why that cannot be, and what to give.
func TestARouteThatCannotBeSaysWhatToGiveInstead(t *testing.T) {
	calls := everything()
	calls["GET /accounts/jansen/offers"], calls["GET /accounts/jansen/trail"] = []wire.Offer{}, wire.Trail{}
	calls["PUT /accounts/jansen/route"] = wire.RouteTrial{Route: "192.168.1.5:25", Verdict: wire.Bad, Checks: []wire.Check{{Name: "address", Verdict: wire.Bad, Found: "is an address within", Advice: "Give the address that"}}}
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	code, text, _ := d.ask("/my/route", url.Values{"route": {"192.168.1.5"}})
	if code != http.StatusUnprocessableEntity || !strings.Contains(text, "is an address within") || !strings.Contains(text, "Give the address that") {
		t.Errorf("%d %s", code, text)
	}
}

// Who gives an address that gets no letters reads what is missing, in his language.
func TestAContactThatGetsNoLettersSaysWhatToEnter(t *testing.T) {
	calls := everything()
	calls["GET /accounts/jansen/offers"], calls["GET /accounts/jansen/trail"] = []wire.Offer{}, wire.Trail{}
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	for why, says := range map[string]string{wire.NoDot: "The domain is incomplete. Enter the full address, such as jan@jansen.example.", wire.NoSuchDomain: "The domain jansen does not exist", "has no @": "Enter a valid email address"} {
		calls["PUT /accounts/jansen/contact"] = wire.Problem{Status: http.StatusUnprocessableEntity, Kind: "invalid", Detail: "address jan@jansen: it " + why}
		code, text, _ := d.ask("/my/settings", url.Values{"contact": {"jan@jansen"}})
		if code != http.StatusUnprocessableEntity || !strings.Contains(text, says) || !strings.Contains(text, `value="jan@jansen"`) {
			t.Errorf("%s: %d %s", why, code, text)
		}
	}
}

// "One message has gone back to its sender": which one?
func TestACustomerIsLedToTheMessageThatWentBack(t *testing.T) {
	calls := everything()
	calls["GET /accounts/jansen/explain"] = wire.Explain{Checks: []wire.Check{{Name: "returned", Verdict: wire.Warn, Says: "One message has gone back to its sender."}}}
	calls["GET /queues"] = []any{}
	calls["GET /messages"] = []any{wire.QueueRow{QueueID: "000000000S002"}}
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	if _, text, _ := d.ask("/my/", nil); !strings.Contains(text, `href="/my/history/000000000S002"`) {
		t.Error(text)
	}
	calls["GET /messages"] = []any{wire.QueueRow{QueueID: "000000000S002"}, wire.QueueRow{QueueID: "000000000S003"}}
	if _, text, _ := d.ask("/my/", nil); !strings.Contains(text, `href="/my/history?way=received&amp;state=returned"`) {
		t.Error(text)
	}
}

// A partner reads of his customer what the customer reads of himself, but nobody tells the partner that he is offline.
func TestAPartnersListNamesTheCustomer(t *testing.T) {
	calls := everything()
	calls["GET /accounts"] = []any{wire.Account{Login: "jansen"}}
	d := newDesk(t, calls)
	d.role = "partner"
	for check, says := range map[string]string{"presence": "jansen is offline.", "quota": "Storage for jansen is full", "whatever": "Account jansen needs attention"} {
		calls["GET /accounts/jansen/explain"] = wire.Explain{Queue: &wire.QueueSummary{Messages: 2}, Checks: []wire.Check{{Name: check, Verdict: wire.Warn, Says: "You have been offline for 3 hours."}}}
		if _, text, _ := d.ask("/partner", nil); !strings.Contains(text, says) || strings.Contains(text, "You have") {
			t.Errorf("%s: %s", check, text)
		}
	}
}

// One page must not say that his room is almost full and that there is enough.
func TestHisRoomIsTheSameInAllSentences(t *testing.T) {
	calls := everything()
	calls["GET /accounts/*/explain"], calls["GET /queues"] = wire.Explain{Login: "jansen", Verdict: wire.OK}, []any{}
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	for used, want := range map[int64]string{10: ">Storage<", 79: ">Storage<", 80: "Storage almost full", 100: "Storage full"} {
		calls["GET /accounts/*"] = wire.AccountInfo{Account: wire.Account{Login: "jansen"}, UsedBytes: used, QuotaBytes: 100}
		if _, text, _ := d.ask("/my/", nil); !strings.Contains(text, want) {
			t.Errorf("%d %%: %q is not there", used, want)
		}
	}
}

func TestWhoNeedsNoDomainIsNotAskedForOne(t *testing.T) {
	const says = "Mail for jansen@provider.example comes into your mailbox."
	calls := everything()
	calls["GET /accounts/jansen/explain"], calls["GET /queues"] = wire.Explain{Checks: []wire.Check{{Name: "domains", Verdict: wire.OK, Says: says}}}, []any{}
	d := newDesk(t, calls)
	d.role, d.account = "customer", "jansen"
	if _, text, _ := d.ask("/my/", nil); !strings.Contains(text, says) || strings.Contains(text, "You have no domains yet") {
		t.Error(text)
	}
}
