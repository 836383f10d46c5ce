package interop

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// runUnprivileged runs a command as an unprivileged user, with the server's pickup directory in its environment.
func (s *server) runUnprivileged(stdin string, command ...string) {
	s.t.Helper()
	c := exec.Command("setpriv", append([]string{"--reuid=65534", "--regid=65534", "--clear-groups"}, command...)...)
	c.Env = append(os.Environ(), "BSMTPD_RELAY_PICKUP_DIR="+s.Settings["relay.pickup.dir"].(string))
	c.Stdin = strings.NewReader(stdin)
	if out, err := c.CombinedOutput(); err != nil {
		s.t.Fatalf("%q: %v\n%s", command, err, out)
	}
}

// newPickupServer returns an unstarted server that picks up mail from local programs, and the path of its sendmail
// command.
func newPickupServer(t *testing.T) (s *server, sendmail string) {
	t.Helper()
	harness.NeedRoot(t, "mail comes from other users")
	dir := publicTempDir(t)
	sendmail = filepath.Join(dir, "sendmail")
	b, err := os.ReadFile(harness.Program(t))
	if err == nil {
		err = os.WriteFile(sendmail, b, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	return newServer(t, harness.Settings{"relay.pickup.dir": filepath.Join(dir, "drop")}), sendmail
}

func TestLocalMailArrivesOnceThoughTheServerIsKilled(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s, sendmail := newPickupServer(t)
	s.Start()
	s.CLI("account", "add", "jansen", "--quota", "1GiB")
	const kills = 6
	messages := tier.Pick(48, 48, 120)
	for n := range messages {
		s.runUnprivileged(fmt.Sprintf("Subject: number %d.\n\nhi\n", n), sendmail, "jansen@provider.example")
		if n%(messages/kills) == messages/kills-1 {
			s.Kill()
			s.runUnprivileged(fmt.Sprintf("Subject: while it is down %d.\n\nhi\n", n), sendmail, "jansen@provider.example")
			s.Start()
		}
	}
	harness.Until(t, "all files are taken", func() bool {
		remaining, err := os.ReadDir(s.Settings["relay.pickup.dir"].(string))
		return err == nil && len(remaining) == 0
	})
	if got := strings.Count(s.CLI("mailbox", "list", "jansen", "-o", "json"), `"mailbox"`); got != messages+kills {
		t.Errorf("%d messages have arrived, want %d", got, messages+kills)
	}
}

func TestPHPSendsMail(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	php := harness.Need(t, "php", "php-cli")
	s, sendmail := newPickupServer(t)
	s.Start()
	s.addCustomer("jansen", "127.0.0.1:1")
	s.runUnprivileged("", php, "-d", "sendmail_path="+sendmail+" -t -i", "-r", `exit(mail("info@jansen.example", "Hello", "a\n.\nb", "Bcc: secret@jansen.example") ? 0 : 1);`)
	harness.Until(t, "the message is there", func() bool { return len(s.queuedMessages("jansen")) == 1 })
	row := s.queuedMessages("jansen")[0]
	if len(row.Recipients) != 2 || row.Sender != "nobody@mx.provider.example" {
		t.Errorf("%+v", row)
	}
	if body := s.body(row.QueueID); strings.Contains(body, "secret") || !strings.Contains(body, "a\r\n.\r\nb") || !strings.Contains(body, "from userid 65534 (nobody)") {
		t.Errorf("%q", body)
	}
}
