package portal

import (
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
)

// Each greylisted message has ten attempts but is shown as one row. Pages must still be full, and each message must
// appear on exactly one page.
func TestHistoryPagesAreFullDespiteRetries(t *testing.T) {
	const messages, tries = 120, 10
	var rows []wire.HistoryRow // newest first
	for i := range messages * tries {
		r := wire.HistoryRow{ID: fmt.Sprintf("%013d", i), Account: "jansen", Sender: fmt.Sprintf("s%d@else.example", i/tries), Recipients: []string{"info@jansen.example"},
			Time: time.Unix(int64(2e9-60*i), 0), Verdict: "defer", State: "refused"}
		if i%tries == 0 {
			r.Verdict, r.State = "accept", "delivered"
		}
		rows = append(rows, r)
	}
	responses, apiCalls := defaultResponses(), 0
	responses["GET /history"] = func(r *http.Request) any {
		apiCalls++
		out, limit, from := []any{}, 0, 0
		limit, _ = strconv.Atoi(r.URL.Query().Get("limit"))
		if after, _, ok := strings.Cut(r.URL.Query().Get("after"), ":"); ok {
			from, _ = strconv.Atoi(after)
			from++
		}
		for _, row := range rows[from:min(len(rows), from+limit)] {
			out = append(out, row)
		}
		return out
	}
	fx, sender := newFixture(t, responses), regexp.MustCompile(`s\d+@else\.example`)
	for role, path := range map[string]string{"operator": "/history?hours=all", "customer": "/my/history"} {
		fx.role, fx.account = role, "jansen"
		var pages []int
		seen := map[string]int{}
		for next := path; next != "" && len(pages) < 5; {
			_, text, _ := fx.request(next, nil)
			onPage := map[string]bool{}
			for _, address := range sender.FindAllString(text, -1) {
				onPage[address] = true
			}
			for address := range onPage {
				seen[address]++
			}
			pages = append(pages, len(onPage))
			next = ""
			if m := regexp.MustCompile(`href="([^"]*after=[^"]*)"`).FindStringSubmatch(text); m != nil {
				next = strings.ReplaceAll(m[1], "&amp;", "&")
			}
		}
		if fmt.Sprint(pages) != "[50 50 20]" || len(seen) != messages {
			t.Errorf("%s: pages of %d messages, %d in all", role, pages, len(seen))
		}
	}
	// A sender that retries all night must not cause an unbounded number of API requests.
	for i := range rows {
		rows[i].Sender, rows[i].Verdict, rows[i].State = "s1@else.example", "defer", "refused"
		rows[i].Time = time.Unix(int64(2e9-i), 0)
	}
	apiCalls = 0
	if _, text, _ := fx.request("/my/history", nil); apiCalls > 20 || !strings.Contains(text, "after=") {
		t.Errorf("the API was asked %d times: %s", apiCalls, text)
	}
}

// Mail between customers appears only in the recipient's history. History pages that are empty or show only
// outbound mail must point that out.
func TestHistoryExplainsMailToOtherCustomers(t *testing.T) {
	responses := defaultResponses()
	responses["GET /history"] = []any{}
	responses["GET /accounts/*"] = wire.AccountInfo{Login: "jansen", Domains: []wire.Domain{{Name: "jansen.example"}}}
	fx := newFixture(t, responses)
	for _, c := range []struct {
		role, path, want string
		present          bool
	}{
		{"customer", "/my/history?q=bakker", "sent to our other customers is not listed here", true},
		{"customer", "/my/history?q=bakker&way=received", "is not listed here", false},
		{"operator", "/history?account=jansen&way=sent", `href="/history?way=received&amp;from=@jansen.example"`, true},
		{"operator", "/history?account=jansen&way=received", "listed in their history", false},
	} {
		fx.role, fx.account = c.role, "jansen"
		if _, text, _ := fx.request(c.path, nil); strings.Contains(text, c.want) != c.present {
			t.Errorf("%s: %q is there: %v\n%s", c.path, c.want, !c.present, text)
		}
	}
}

// A message that reached some recipients must not be shown as bounced, and an unreachable server must not be shown
// as having rejected it.
func TestAPartlyDeliveredMessageIsNotShownAsBounced(t *testing.T) {
	to := []string{"a@x.example", "b@x.example", "c@y.example", "d@z.example"}
	row := wire.HistoryRow{ID: "000000000S002", Time: time.Unix(2e9, 0), Account: "jansen", Sent: true, Sender: "piet@jansen.example", Recipients: to, Verdict: "accept", State: "returned",
		Events: []wire.HistoryEvent{{What: "delivered", Recipients: to[:2], By: "mx.x.example", Words: "250 ok"}, {What: "returned", Recipients: to[2:3], By: "mx.y.example", Words: "550 5.1.1 nobody"},
			{What: "returned", Recipients: to[3:], Words: "no connection to 192.0.2.9:25 within 30s"}}}
	responses := defaultResponses()
	responses["GET /history"], responses["GET /history/"+row.ID] = []any{row}, wire.History{Rows: []wire.HistoryRow{row}}
	fx := newFixture(t, responses)
	for _, c := range []struct{ role, path, want, unwanted string }{
		{"customer", "/my/history/" + row.ID, "<h1>Delivered to 2 of 4 recipients</h1>", "This message was returned"},
		{"customer", "/my/history/" + row.ID, "Could not be delivered", "returned to the sender"},
		{"customer", "/my/history", "delivered to 2 of 4 recipients", ""},
		{"operator", "/history?hours=all", "delivered to 2 of 4", ""},
	} {
		fx.role, fx.account = c.role, "jansen"
		if _, text, _ := fx.request(c.path, nil); !strings.Contains(text, c.want) || c.unwanted != "" && strings.Contains(text, c.unwanted) {
			t.Errorf("%s: %q is not there, or %q is\n%s", c.path, c.want, c.unwanted, text)
		}
	}
}

// Fetching and deleting by POP3 or IMAP must not be attributed to the customer's server or to the provider.
func TestCustomerActionsAreAttributedToTheCustomer(t *testing.T) {
	to := []string{"a@jansen.example", "b@jansen.example"}
	row := wire.HistoryRow{ID: "000000000S002", Time: time.Unix(2e9, 0), Account: "jansen", Sender: "piet@x.example", Recipients: to, Verdict: "accept", State: "removed",
		Events: []wire.HistoryEvent{{What: "collected", Recipients: to[:1], By: "POP3 from 192.0.2.1"}, {What: "deleted", Recipients: to[1:], By: "IMAP from 192.0.2.1"}}}
	responses := defaultResponses()
	responses["GET /history/"+row.ID] = wire.History{Rows: []wire.HistoryRow{row}}
	fx := newFixture(t, responses)
	fx.role, fx.account = "customer", "jansen"
	_, text, _ := fx.request("/my/history/"+row.ID, nil)
	for _, want := range []string{"Delivered to 1 of 2 recipients", "Fetched by you", "POP3 from 192.0.2.1", "Deleted by you", "IMAP from 192.0.2.1"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not there\n%s", want, text)
		}
	}
}
