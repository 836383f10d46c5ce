package queuecmd

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// failingQueue returns the summary of the ith queue during an outage.
func failingQueue(i int, now time.Time) *wire.QueueSummary {
	login, n := fmt.Sprintf("a%06d", i), int64(1+i*7919%23)
	return &wire.QueueSummary{Queue: "account/" + login, Account: mail.Login(login), Messages: n, Bytes: n * 4500, Ages: []int64{n - 1, 1, 0, 0, 0, 0, 0, 0, 0, 0},
		RoundAges: wire.RoundBuckets{n - 1, 1},
		Oldest:    now.Add(-7*time.Minute - time.Duration(i)*time.Millisecond), QuotaBytes: 1 << 20, UsedBytes: n * 4500, QuotaPercent: float64(n*4) / 10,
		NextAttempt: now.Add(time.Hour), NextCause: "timer", Failing: true, Failures: 2, LastAttempt: now, LastCause: "timer", LastOutcome: "failed",
		LastWords: "192.0.2.1:25 refused the connection: nothing is listening on port 25", LastRemote: "192.0.2.1:25"}
}

// firstWrite keeps the first write apart from the others.
type firstWrite struct{ first, rest string }

func (w *firstWrite) Write(b []byte) (int, error) {
	if w.first == "" {
		w.first = string(b)
	} else {
		w.rest += string(b)
	}
	return len(b), nil
}

func TestSummaryPrintsThePreviewFirstAndEachQueueOnce(t *testing.T) {
	now := time.Now() // queues 0, 1 and 2 have 1, 8 and 15 messages
	for _, c := range []struct {
		hasPreview         bool
		limit, first, rest string
	}{
		{true, "0", "QUEUE MESSAGES <10m;TOTAL 24 -;account/a000002 15 14;", "account/a000001 8 7;account/a000000 1 0;QUEUE MESSAGES <10m;ALL 24 21;"},
		{true, "1", "QUEUE MESSAGES <10m;TOTAL 24 -;account/a000002 15 14;", "and 2 more;QUEUE MESSAGES <10m;ALL 24 21;"},
		{false, "1", "QUEUE MESSAGES <10m;TOTAL 24 21;account/a000002 15 14;and 2 more;", ""},
	} {
		mux := http.NewServeMux()
		mux.HandleFunc(wire.Prefix+"/queues", func(w http.ResponseWriter, _ *http.Request) {
			for i := range 3 {
				json.NewEncoder(w).Encode(failingQueue(i, now))
			}
		})
		if c.hasPreview {
			mux.HandleFunc(wire.Prefix+"/queues/preview", func(w http.ResponseWriter, _ *http.Request) {
				json.NewEncoder(w).Encode(wire.QueuesPreview{Queues: 3, Messages: 24, Rows: []wire.QueueSummary{*failingQueue(2, now)}})
			})
		}
		server := httptest.NewServer(mux)
		t.Cleanup(server.Close)
		var out firstWrite
		a := cli.NewApp(nil, &out, io.Discard, []string{"BSMTPD_SERVER=" + server.URL, "BSMTPD_TOKEN=secret"})
		cmd := queueSummary(a)
		cmd.SetArgs([]string{"--limit", c.limit})
		err := cmd.ExecuteContext(t.Context())
		a.Out.Flush()
		if err != nil || firstColumns(out.first) != c.first || firstColumns(out.rest) != c.rest {
			t.Errorf("%+v: %v; got\n%sand then\n%s", c, err, out.first, out.rest)
		}
	}
}

func TestSummaryFits120Characters(t *testing.T) {
	now := time.Now()
	var names []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != wire.Prefix+"/queues" {
			http.NotFound(w, r)
			return
		}
		for i, name := range names {
			q := failingQueue(i, now)
			q.Queue, q.Messages, q.Bytes, q.QuotaPercent = name, 90_000, 1000<<20, 1500
			q.RoundAges = wire.RoundBuckets{9999, 10_000, 10_000, 10_000, 10_000, 40_001}
			q.Oldest = now.AddDate(0, 0, -400)
			q.LastWords = "451 4.3.0 " + strings.Repeat("x", i%200)
			if i%3 == 0 {
				q.Refuses = "relay"
			}
			json.NewEncoder(w).Encode(q)
		}
	}))
	defer server.Close()
	for i := range output.TableLookahead + 100 { // the names get longer after the column widths are fixed
		names = append(names, fmt.Sprint("out/", strings.Repeat("a", max(0, i-output.TableLookahead)), i, ".example"))
	}
	for _, order := range []string{"name", "messages"} {
		var out strings.Builder
		a := cli.NewApp(nil, &out, io.Discard, []string{"BSMTPD_SERVER=" + server.URL, "BSMTPD_TOKEN=secret"})
		cmd := queueSummary(a)
		cmd.SetArgs([]string{"--sort", order})
		if err := cmd.ExecuteContext(t.Context()); err != nil {
			t.Fatal(err)
		}
		a.Out.Flush()
		for line := range strings.SplitSeq(out.String(), "\n") {
			if len(line) > 120 {
				t.Fatalf("%d characters: %s", len(line), line)
			}
		}
		for _, want := range append([]string{" 54000000  5.9M 6.0M 6.0M 6.0M 6.0M  24M ", " 90000  9999  10k "}, names...) {
			if !strings.Contains(out.String(), want) {
				t.Errorf("the summary lacks %q", want)
			}
		}
	}
}

// firstColumns returns the first three words of each unindented line, followed by a semicolon.
func firstColumns(text string) (out string) {
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) >= 3 && line[0] != ' ' {
			out += strings.Join(words[:3], " ") + ";"
		}
	}
	return out
}

// BenchmarkQueueSummary measures the client's share of "queue summary" for 100,000 queues.
func BenchmarkQueueSummary(b *testing.B) {
	var lines []byte
	for i := range 100_000 {
		line, _ := json.Marshal(failingQueue(i, time.Now().UTC()))
		lines = append(append(lines, line...), '\n')
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(lines) }))
	defer server.Close()
	for b.Loop() {
		a := cli.NewApp(nil, io.Discard, io.Discard, []string{"BSMTPD_SERVER=" + server.URL, "BSMTPD_TOKEN=secret"})
		c := queueSummary(a)
		c.SetArgs([]string{})
		if err := c.ExecuteContext(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
}
