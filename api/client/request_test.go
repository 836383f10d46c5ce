package client_test

import (
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestPathSegmentsAreEscaped(t *testing.T) {
	const name, escaped = "a/b?c#d%2F é", "a%2Fb%3Fc%23d%252F%20%C3%A9"
	c, s := serve(t, noContent)
	ctx := t.Context()
	for want, call := range map[string]func() error{
		"GET /accounts/NAME":                          func() error { return errorOf(c.Account(ctx, name)) },
		"PUT /accounts/NAME":                          func() error { return errorOf(c.PutAccount(ctx, wire.Account{Login: name})) },
		"PATCH /accounts/NAME":                        func() error { return errorOf(c.SetAccount(ctx, name, wire.AccountPatch{})) },
		"DELETE /accounts/NAME":                       func() error { return c.RemoveAccount(ctx, name) },
		"GET /accounts/NAME/feed":                     func() error { return errorOf(c.Feed(ctx, name)) },
		"DELETE /accounts/NAME/webhooks/3":            func() error { return c.RemoveWebhook(ctx, name, 3) },
		"GET /accounts/NAME/mail/folders/1/letters/2": func() error { return errorOf(c.MailMessage(ctx, client.MailRef{Login: name, Folder: 1, UID: 2})) },
		"DELETE /domains/NAME":                        func() error { return c.RemoveDomain(ctx, name) },
		"GET /domains/NAME/recipients/NAME":           func() error { return errorOf(c.Recipient(ctx, name, name)) },
		"GET /domains/NAME/mirror":                    func() error { return errorOf(c.Mirror(ctx, name)) },
		"PUT /forwards/NAME":                          func() error { return c.PutForward(ctx, name, wire.PutForward{}) },
		"DELETE /forwards/NAME":                       func() error { return c.RemoveForward(ctx, name) },
		"GET /messages/NAME/body":                     func() error { return c.Body(ctx, io.Discard, name, false) },
		"POST /queues/out/NAME/release":               func() error { return c.ReleaseQueue(ctx, "out/"+name) },
		"DELETE /cluster/members/NAME":                func() error { return errorOf(c.RemoveMember(ctx, name, "")) },
	} {
		check(t, call())
		s.wantRequests(t, strings.ReplaceAll(want, "NAME", escaped))
	}
}

func TestQueueNameDefaultsToAccountQueue(t *testing.T) {
	c, s := serve(t, noContent)
	for _, name := range []string{"alice", "account/alice", "mailbox/alice"} {
		check(t, errorOf(c.Queue(t.Context(), name)))
	}
	s.wantRequests(t, "GET /queues/account/alice", "GET /queues/account/alice", "GET /queues/mailbox/alice")
}

func TestQueryParameters(t *testing.T) {
	c, s := serve(t, noContent)
	ctx := t.Context()
	noon := time.Date(2026, 1, 2, 12, 0, 0, 500_000_000, time.FixedZone("", 3600))
	for want, call := range map[string]func() error{
		"GET /accounts": func() error { return errorOf(collect(t, c.Accounts(ctx, client.Page{}))) },
		"GET /accounts?after=a%2Bb%26limit%3D1+%23&limit=50": func() error {
			return errorOf(collect(t, c.Accounts(ctx, client.Page{After: "a+b&limit=1 #", Limit: 50})))
		},
		"GET /messages": func() error { return errorOf(collect(t, c.Messages(ctx, wire.Filter{}, client.Page{}))) },
		"GET /history?since=2026-01-02T11%3A00%3A00.5Z&verdict=tag%2Creject": func() error {
			return errorOf(collect(t, c.History(ctx, wire.HistoryFilter{Since: noon, Verdict: []string{"tag", "reject"}}, client.Page{})))
		},
		"GET /audit?by=root&order=oldest": func() error {
			return errorOf(collect(t, c.Audit(ctx, client.AuditFilter{Oldest: true, By: "root"}, client.Page{})))
		},
		"GET /accounts/alice/events?after=0&types=a%2Cb&wait=30": func() error {
			return errorOf(c.Events(ctx, "alice", client.EventQuery{After: "0", Types: []string{"a", "b"}, Wait: 30 * time.Second}))
		},
		"GET /accounts/alice/trail?after=7&limit=10": func() error { return errorOf(c.AccountAudit(ctx, "alice", 7, 10)) },
		"GET /messages/1/body?headers=true":          func() error { return c.Body(ctx, io.Discard, "1", true) },
	} {
		check(t, call())
		s.wantRequests(t, want)
	}
}

// setAllFields gives every field of a filter its own value. It returns the query that the server
// expects, according to the struct tags.
func setAllFields(t *testing.T, filter any) url.Values {
	t.Helper()
	query := url.Values{}
	for field, value := range reflect.ValueOf(filter).Elem().Fields() {
		key, n := field.Tag.Get("query"), len(query)+1
		var v any = key + " <&>"
		switch {
		case value.CanInt(), value.CanUint():
			v = n
		case field.Type == reflect.TypeFor[time.Time]():
			v = time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC)
		case field.Type == reflect.TypeFor[[]string]():
			v = []string{key}
		}
		value.Set(reflect.ValueOf(v).Convert(field.Type))
		switch v := v.(type) {
		case int:
			query.Set(key, strconv.Itoa(v))
		case time.Time:
			query.Set(key, v.Format(time.RFC3339))
		case []string:
			query[key] = v
		case string:
			query.Set(key, v)
		}
	}
	return query
}

// A filter field that the client omits would silently select too many messages.
func TestEveryFilterFieldIsSent(t *testing.T) {
	c, s := serve(t, noContent)
	var messages wire.Filter
	want := setAllFields(t, &messages)
	check(t, errorOf(collect(t, c.Messages(t.Context(), messages, client.Page{}))))
	s.wantRequests(t, "GET /messages?"+want.Encode())

	var history wire.HistoryFilter
	want = setAllFields(t, &history)
	check(t, errorOf(collect(t, c.History(t.Context(), history, client.Page{}))))
	s.wantRequests(t, "GET /history?"+want.Encode())
}

func TestJSONRequestBody(t *testing.T) {
	c, s := serve(t, noContent)
	sent := wire.Account{Login: "alice", Addresses: []string{"192.0.2.1"}}
	check(t, errorOf(c.AddAccount(t.Context(), sent)))
	r := s.takeRequest(t)
	var got wire.Account
	check(t, json.Unmarshal([]byte(r.body), &got))
	if r.line != "POST /accounts" || r.header.Get("Content-Type") != "application/json" || !reflect.DeepEqual(got, sent) {
		t.Errorf("request = %+v, want a JSON POST of %+v", r, sent)
	}
}

func TestImportUploadsFileUnchanged(t *testing.T) {
	const file = "login\r\nm\xfcller\r\n"
	c, s := serve(t, respond(http.StatusOK, `{"final":true}`+"\n"))
	check(t, errorOf(c.ImportAccounts(t.Context(), strings.NewReader(file), "csv", "a b.csv", true, nil)))
	r := s.takeRequest(t)
	if r.line != "POST /import/accounts?dry_run=true&format=csv&name=a+b.csv" || r.header.Get("Content-Type") != "application/octet-stream" || r.body != file {
		t.Errorf("request = %+v, want a dry-run upload of %q", r, file)
	}
}

func TestReadStale(t *testing.T) {
	asOf := wire.AsOf{Node: "node2", Index: 812, Time: time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC), Age: 3 * time.Second}
	c, s := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(wire.AsOfHeader, asOf.String()) })
	var reported []wire.AsOf
	c.ReadStale(func(a wire.AsOf) { reported = append(reported, a) })

	check(t, errorOf(c.Status(t.Context())))
	check(t, errorOf(collect(t, c.Accounts(t.Context(), client.Page{Limit: 1}))))
	wantError(t, c.RemoveAccount(t.Context(), "alice"), mail.Invalid, "--stale")

	s.wantRequests(t, "GET /status?stale=true", "GET /accounts?limit=1&stale=true")
	if !reflect.DeepEqual(reported, []wire.AsOf{asOf, asOf}) {
		t.Errorf("reported %v, want %v twice", reported, asOf)
	}
}

func TestFileThatGrowsIsUploadedUpToItsSize(t *testing.T) {
	c, s := serve(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"final":true}`+"\n") })
	check(t, errorOf(c.ImportForwards(t.Context(), client.SizedReader{Reader: strings.NewReader("from,to\nlater"), Size: 8}, "file", false, nil)))
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.requests) != 1 || s.requests[0].body != "from,to\n" {
		t.Errorf("%+v", s.requests)
	}
}
