package queuecmd

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail"
)

// failingQueue returns the summary of the ith queue during an outage.
func failingQueue(i int, now time.Time) *wire.QueueSummary {
	login, n := fmt.Sprintf("a%06d", i), int64(1+i*7919%23)
	return &wire.QueueSummary{Queue: "account/" + login, Account: mail.Login(login), Messages: n, Bytes: n * 4500, Ages: []int64{n - 1, 1, 0, 0, 0, 0, 0, 0, 0, 0},
		Oldest: now.Add(-7*time.Minute - time.Duration(i)*time.Millisecond), QuotaBytes: 1 << 20, UsedBytes: n * 4500, QuotaPercent: float64(n*4) / 10,
		NextAttempt: now.Add(time.Hour), NextCause: "timer", Failing: true, Failures: 2, LastAttempt: now, LastCause: "timer", LastOutcome: "failed",
		LastWords: "192.0.2.1:25 refused the connection: nothing is listening on port 25", LastRemote: "192.0.2.1:25"}
}

// BenchmarkQueueSummary measures the client's share of "queue summary" for 100,000 queues.
func BenchmarkQueueSummary(b *testing.B) {
	var lines []byte
	for i := range 100_000 {
		lines, _ = wire.AppendLine(lines, failingQueue(i, time.Now().UTC()))
		lines = append(lines, '\n')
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
