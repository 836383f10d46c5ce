package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/account/capacity"
	"bsmtpd/test/harness"
)

// fillQuota fills a new account until it refuses mail. Once the upgrade is finalized, that stores a due warning and the
// size of the refused message, and the status names the account.
func (r *rollbackTest) fillQuota(t *testing.T) {
	t.Helper()
	s := r.testCluster[0]
	login := fmt.Sprint("full", strings.Count(s.CLI("account", "list", "-o", "json"), "\n"))
	domain := login + ".example"
	s.CLI("account", "add", login, "--quota", "100KiB")
	s.CLI("domain", "add", domain, "--account", login, "--kind", "catch-all")
	message := "Subject: photos\r\n\r\n" + strings.Repeat(strings.Repeat("x", 98)+"\r\n", 850)
	s.mustAccept("info@"+domain, message)
	if reply := s.offer("info@"+domain, message); !strings.HasPrefix(reply, "552 5.2.2") {
		t.Errorf("the reply for a message over the quota is %q", reply)
	}
	c, err := s.Cluster()
	if err != nil {
		t.Fatal(err)
	}
	if c.Speaks >= capacity.Version {
		harness.Until(t, "the status names the full account", func() bool { return strings.Contains(s.CLI("status"), login) })
	}
}
