package backup

import (
	"encoding/json"
	"fmt"
	"net/smtp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m.Run) }

// newServer returns a server whose failing backups do not fail the test.
func newServer(t *testing.T, settings harness.Settings) *harness.Server {
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{"backup.interval": "0s"}).With(settings))
	s.Expected = []string{"scheduled backup failed"}
	return s
}

// addCustomer adds the account jansen, whose mail stays queued.
func addCustomer(s *harness.Server) {
	s.AddAccount(wire.Account{Login: "jansen", Route: "127.0.0.1:1", Quota: 1 << 30})
}

// send queues a message for jansen, with size bytes of random data in hexadecimal.
func send(t *testing.T, s *harness.Server, number uint64, size int) {
	t.Helper()
	message := fmt.Appendf(nil, "Subject: message %d\r\n\r\n", number)
	for data := harness.RandomBytes(number, size); len(data) >= 32; data = data[32:] {
		message = fmt.Appendf(message, "%x\r\n", data[:32])
	}
	if err := smtp.SendMail(s.SMTP(), nil, "anna@sender.example", []string{"info@jansen.example"}, message); err != nil {
		t.Fatal(err)
	}
}

func create(t *testing.T, s *harness.Server, args ...string) (b wire.BackupCreated) {
	t.Helper()
	if err := json.Unmarshal([]byte(s.CLI(append([]string{"backup", "create", "-o", "json"}, args...)...)), &b); err != nil {
		t.Fatal(err)
	}
	return b
}

func expectFailure(t *testing.T, r harness.Result, want string) {
	t.Helper()
	if r.Err() == nil || !strings.Contains(r.Stderr, want) {
		t.Fatalf("got %q, want a failure with %q", r.Output(), want)
	}
}

// waitForBackups waits until the list of the server's repository satisfies ok.
func waitForBackups(t *testing.T, s *harness.Server, what string, ok func([]wire.Backup) bool) (backups []wire.Backup) {
	t.Helper()
	harness.Retry(t, what, func() error {
		list, err := s.API.Backups(t.Context())
		if backups = list.Backups; err == nil && (len(backups) == 0 || !ok(backups)) {
			err = fmt.Errorf("the backups are %+v", backups)
		}
		return err
	})
	return backups
}

func waitForMetric(t *testing.T, s *harness.Server, line string) {
	t.Helper()
	harness.Until(t, "the metrics have "+line, func() bool { return strings.Contains(s.Metrics(), "\n"+line) })
}
