package upgrade

import (
	"strings"
	"testing"

	"bsmtpd/account/directory"
)

// disableAndRemove offers mail for a disabled account and a removed domain. It is deferred only after finalization.
func (r *rollbackTest) disableAndRemove(t *testing.T) {
	t.Helper()
	s := r.testCluster[0]
	c, err := s.Cluster()
	if err != nil {
		t.Fatal(err)
	}
	want := "55"
	if c.Speaks >= directory.DeferralVersion {
		want = "450"
	}
	expect := func(change string) {
		t.Helper()
		if reply := s.offer("info@unpaid.example", "Subject: reminder\r\n\r\ntext\r\n"); !strings.HasPrefix(reply, want) {
			t.Errorf("with protocol version %d, the reply for a %s is %q", c.Speaks, change, reply)
		}
	}
	s.CLI("account", "add", "unpaid")
	s.CLI("domain", "add", "unpaid.example", "--account", "unpaid")
	s.CLI("account", "set", "unpaid", "--inactive", "bill not paid")
	expect("disabled account")
	s.CLI("domain", "remove", "unpaid.example")
	s.CLI("account", "remove", "unpaid", "--yes")
	expect("removed domain")
}
