package migration

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

const (
	bsmtpdAddr     = "127.0.0.1:20025"
	submissionAddr = "127.0.0.1:20587" // has its own size limit
)

// migrated is a bsmtpd server after the migration.
type migrated struct {
	*harness.Server
	t        *testing.T
	report   string // the output of "bsmtpd migrate postfix"
	problems []problem
	users    map[string]string // by login, the Postfix user whose Maildir the operator imports into it
}

var configureLine = regexp.MustCompile(`(?m)^configure (\S+): (.*) \(.*\)$`)

// migrate follows doc/howto/migrate-postfix.md on a new server. The operator accepts no problem but mynetworks-wide.
func migrate(t *testing.T, c *config) *migrated {
	from, data := t.TempDir(), t.TempDir()
	c.write(t, from, "")
	mountEmpty(t, data) // saves the time for fsync
	cert, key, err := harness.WriteSelfSignedCert(t.TempDir(), "mx.new.example")
	must(t, err)
	m := &migrated{t: t, users: map[string]string{}, Server: harness.NewServer(t, harness.Isolated().With(harness.Settings{
		"node.data_dir": data + "/data", "node.hostname": "mx.new.example", "node.provider_domains": []string{"new.example"},
		"smtpd.listen": []string{bsmtpdAddr}, "smtpd.greet_wait": 0, "relay.srs_domain": "new-mail.example",
		"smtpd.tls_cert": cert, "smtpd.tls_key": key,
		"delivery.smarthost": nil, "delivery.own_networks": []string{"203.0.113.0/24"}, "delivery.linger": "1ms",
	}))}
	m.Start()
	args := []string{"migrate", "postfix", "--from", from, "--plan", c.plan, "--maildirs", mailDir + "/%d/%n", "--maildirs", mailDir + "/%u"}
	var plan string
	for { // a setting can resolve a problem, after which the plan needs further settings
		plan = m.Try(append(args, "--dry-run")...).Stdout
		settings := m.settings(plan)
		if len(settings) == 0 {
			break
		}
		m.Stop()
		m.Set(settings)
		m.Start()
	}
	if strings.Contains(plan, "[mynetworks-wide]") {
		args = append(args, "--accept", "mynetworks-wide")
	}
	r := m.Try(args...)
	m.report = strings.ReplaceAll(r.Output(), from+"/", "")
	if m.problems = parseProblems(m.report, c); r.Code != min(len(m.problems), 1) {
		t.Fatalf("exit code %d with %d problems:\n%s", r.Code, len(m.problems), m.report)
	}
	for line := range strings.Lines(m.Try(append(args, "--print-mailboxes")...).Stdout) {
		if f := strings.Fields(line); len(f) == 3 {
			m.users[f[0]] = maildirUser(f[2])
		}
	}
	return m
}

// settings returns what the operator makes of a plan's configure lines, apart from those already applied.
func (m *migrated) settings(plan string) harness.Settings {
	settings := harness.Settings{}
	for _, line := range configureLine.FindAllStringSubmatch(plan, -1) {
		key, value := line[1], line[2]
		if m.Settings[key] != nil {
			continue
		}
		switch key {
		case "relay.listen":
			settings[key] = []string{bsmtpdAddr, submissionAddr}
		case "delivery.smarthost_password_file":
			file := filepath.Join(m.t.TempDir(), "password")
			must(m.t, os.WriteFile(file, []byte(saslPassword), 0o600))
			settings[key] = file
		default:
			if unquoted, err := strconv.Unquote(value); err == nil {
				value = unquoted
			}
			settings[key] = value
		}
	}
	return settings
}

// observe returns what the server does with each probe. Deferred mail is retried at the next TLS level.
func (m *migrated) observe(n *network, probes []probe) []outcome {
	outcomes := make([]outcome, len(probes))
	n.offer(plaintext)
	send(m.t, bsmtpdAddr, probes, upTo(len(probes)), outcomes)
	for level := range levelsOfTLS {
		n.offer(level)
		for m.retryQueues() {
		}
	}
	n.collect(outcomes)
	for row, err := range m.API.Messages(m.t.Context(), wire.Filter{}, client.Page{}) {
		var header bytes.Buffer
		must(m.t, err, m.API.Body(m.t.Context(), &header, row.QueueID, true))
		number, ok := probeNumber(header.Bytes())
		login, isMailbox := strings.CutPrefix(row.Queue, "mailbox/")
		switch {
		case ok && isMailbox:
			outcomes[number].add(delivery{recipient: cmp.Or(m.users[login], "account "+login), hop: inMailbox})
		case ok:
			for _, to := range row.Recipients {
				outcomes[number].add(delivery{recipient: strings.ToLower(to.Address), hop: inQueue})
			}
		}
	}
	return outcomes
}

// retryQueues waits until no queue is being delivered, retries all queues and waits for these attempts. It reports
// whether that changed the queues.
func (m *migrated) retryQueues() bool {
	before := m.waitAttempted(time.Time{})
	now := time.Now()
	m.RetryQueues()
	return !slices.Equal(before, m.waitAttempted(now))
}

// waitAttempted waits until each queue is idle, and empty unless it had an attempt after since. It returns the name and
// size of those that are not empty.
func (m *migrated) waitAttempted(since time.Time) (sizes []string) {
	harness.Retry(m.t, "bsmtpd has attempted every queue", func() error {
		sizes = nil
		for q, err := range m.API.Queues(m.t.Context(), false, false, client.Page{}) {
			switch {
			case err != nil:
				return err
			case strings.HasPrefix(q.Queue, "mailbox/"):
			case q.Active != "" || q.Messages > 0 && !q.LastAttempt.After(since):
				return fmt.Errorf("%+v", q)
			case q.Messages > 0:
				sizes = append(sizes, fmt.Sprint(q.Queue, " ", q.Messages))
			}
		}
		return nil
	})
	return sizes
}
