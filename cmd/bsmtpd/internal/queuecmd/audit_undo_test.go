package queuecmd

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
)

// Two operators work concurrently, and one undoes an operation. The undo must include neither the other's changes
// nor the same operator's adjacent operations.
func TestOnlyOneOperationIsUndone(t *testing.T) {
	const at = `"at":"2026-01-02T03:04:0`
	for name, c := range map[string]struct {
		records string // the end of record 3; record 2 is the one to undo
		last    uint64
	}{
		"a long deed goes on":       {`5Z","by":"anna","action":"queue remove","object":"500 messages of sender=@x"`, 3},
		"another filter":            {`5Z","by":"anna","action":"queue remove","object":"500 messages of sender=@y"`, 2},
		"bert's returned mail":      {`5Z","by":"bert","action":"queue bounce","object":"7 messages of sender=@x"`, 2},
		"bert's removed mail is no": {`5Z","by":"bert","action":"queue remove","object":"7 messages of sender=@y"`, 4},
		"an account is changed":     {`5Z","by":"anna","action":"account change","object":"jansen"`, 4},
	} {
		first := `{"seq":2,` + at + `4Z","by":"anna","action":"queue remove","object":"500 messages of sender=@x"}`
		following := `{"seq":3,` + at + c.records + "}\n" + `{"seq":4,` + at + `6Z","by":"anna","action":"queue remove","object":"9 messages of sender=@x"}`
		if c.last == 3 {
			following = following[:strings.IndexByte(following, '\n')]
		}
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/jsonl")
			switch q := r.URL.Query(); {
			case q.Get("order") == "oldest" && q.Get("after") == "1":
				w.Write([]byte(first + "\n"))
			case q.Get("order") == "oldest":
				w.Write([]byte(following + "\n"))
			}
		}))
		cl, err := client.URL(host.System().Net, srv.URL, "token")
		if err != nil {
			t.Fatal(err)
		}
		rec, err := getAuditRecord(t.Context(), cl, 2)
		if err != nil {
			t.Fatal(err)
		}
		begin, end, err := operationRange(t.Context(), cl, &rec)
		if err != nil || begin.Seq != 2 || end.Seq != c.last {
			t.Errorf("%s: lines %d to %d, %v; want 2 to %d", name, begin.Seq, end.Seq, err, c.last)
		}
		srv.Close()
	}
	for _, object := range []string{"2 messages", "account/jansen 000000000S002"} {
		if operationKey(&wire.AuditRecord{Object: object, Action: "queue remove"}) != "" {
			t.Errorf("%q is taken together with others like it", object)
		}
	}
}
