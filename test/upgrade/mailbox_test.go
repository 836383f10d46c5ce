package upgrade

import (
	"fmt"
	"io"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// mailboxNode is a node with its POP3 and IMAP addresses.
type mailboxNode struct {
	*server
	pop3, imap string
}

// enableMailbox enables the POP3 and IMAP listeners, effective at the next start.
func (s *server) enableMailbox() mailboxNode {
	node := mailboxNode{s, harness.FreeAddr(s.T, s.ip), harness.FreeAddr(s.T, s.ip)}
	s.Args = []string{"--set", "mailbox.pop3.listen=" + node.pop3, "--set", "mailbox.imap.listen=" + node.imap}
	return node
}

// loginPOP3 logs in to POP3 as jansen, retrying until it succeeds.
func (node mailboxNode) loginPOP3() (pop *harness.POP3Client) {
	node.T.Helper()
	harness.Retry(node.T, "jansen collects at "+node.Name(), func() error {
		if pop = harness.DialPOP3(node.pop3, "jansen", password, harness.Timeout); pop.Err != nil {
			pop.Close()
		}
		return pop.Err
	})
	node.T.Cleanup(func() { pop.Close() })
	return pop
}

func (node mailboxNode) pop3UIDs() []string {
	node.T.Helper()
	pop := node.loginPOP3()
	uids := pop.UIDs()
	if pop.Command("QUIT"); pop.Err != nil {
		node.T.Fatal(pop.Err)
	}
	return uids
}

// imapUIDs returns the UIDVALIDITY of jansen's Waiting folder, followed by the UID of each message.
func (node mailboxNode) imapUIDs() (numbers []int) {
	node.T.Helper()
	conn, err := net.Dial("tcp", node.imap)
	if err != nil {
		node.T.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(harness.Timeout))
	fmt.Fprintf(conn, "a LOGIN jansen %s\r\nb EXAMINE Waiting\r\nc UID FETCH 1:* (UID)\r\nd LOGOUT\r\n", password)
	output, _ := io.ReadAll(conn)
	for _, m := range regexp.MustCompile(`(?:UIDVALIDITY|\(UID) (\d+)`).FindAllSubmatch(output, -1) {
		n, _ := strconv.Atoi(string(m[1]))
		numbers = append(numbers, n)
	}
	if len(numbers) == 0 {
		node.T.Fatalf("IMAP says %q", output)
	}
	return numbers
}

// checkPOP3 checks that POP3 lists every message of an account.
func (node mailboxNode) checkPOP3(t *testing.T, login mail.Login) {
	t.Helper()
	count := 0
	for _, err := range node.API.Messages(t.Context(), wire.Filter{Account: login}, client.Page{}) {
		must(t, err)
		count++
	}
	pop := harness.DialPOP3(node.pop3, string(login), password, harness.Timeout)
	defer pop.Close()
	if uids := pop.UIDs(); len(uids) != count {
		t.Errorf("of %d messages, POP3 lists %q: %v", count, uids, pop.Err)
	}
}

func (s *server) sendMail(count int) { newLedger().newSender(testCluster{s}).sendN(count) }

// UIDs are the same on every node, after a node dies during QUIT, and in a cluster restored from a backup.
func TestUIDsSurviveNodeLossAndRestore(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	var nodes []mailboxNode
	tc := newTestClusterWith(t, 3, buildCurrent, func(s *server) { nodes = append(nodes, s.enableMailbox()) })
	tc.addCustomer(t, "127.0.0.1:1")
	if err := tc[0].API.HoldQueue(t.Context(), "account/jansen", wire.QueueHold{Reason: "fetched with POP3"}); err != nil {
		t.Fatal(err)
	}
	tc[0].sendMail(6)
	tc[0].setPassword(t, "jansen")
	uids, numbers := nodes[0].pop3UIDs(), nodes[0].imapUIDs()
	if got := nodes[1].imapUIDs(); !slices.Equal(got, numbers) || len(got) != 7 {
		t.Errorf("one node has the numbers %v, another %v", numbers, got)
	}

	// Delete three messages. The first deletion is confirmed by QUIT, the second is abandoned without QUIT, and the
	// node dies during the QUIT for the third.
	pop := nodes[1].loginPOP3()
	pop.Command("DELE 1")
	if pop.Command("QUIT"); pop.Err != nil {
		t.Fatal(pop.Err)
	}
	pop = nodes[1].loginPOP3()
	pop.Command("DELE 1")
	second := harness.DialPOP3(nodes[2].pop3, "jansen", password, harness.Timeout)
	second.Close()
	expectContains(t, fmt.Sprint(second.Err), "[IN-USE]")
	pop.Close()
	pop = nodes[1].loginPOP3()
	pop.Command("DELE 2")
	pop.Send("QUIT")
	tc[1].Kill()
	pop.ReadReply()
	remaining, afterDelete := nodes[2].pop3UIDs(), slices.Delete(slices.Clone(uids[1:]), 1, 2)
	if !slices.Equal(remaining, afterDelete) && (pop.Err == nil || !slices.Equal(remaining, uids[1:])) {
		t.Fatalf("UIDs before: %v, after: %v; QUIT returned %v", uids, remaining, pop.Err)
	}

	backup := filepath.Join(t.TempDir(), "backup")
	tc[2].CLI("cluster", "backup", backup)
	numbers = nodes[2].imapUIDs()
	tc[2].sendMail(3)
	lost, lostNumbers := nodes[2].pop3UIDs(), nodes[2].imapUIDs()
	tc[0].Kill()
	tc[2].Kill()

	restored := newServer(t, 4).enableMailbox()
	restored.CLI("cluster", "restore", backup, "--config", restored.Config)
	restored.startAndSend(newLedger())
	got, gotNumbers := restored.pop3UIDs(), restored.imapUIDs()
	if n := len(remaining); len(got) != n+1 || !slices.Equal(got[:n], remaining) || strings.Contains(fmt.Sprint(lost), got[n]) {
		t.Errorf("the backup had %v, then there were %v, and now %v", remaining, lost, got)
	}
	if n := len(numbers); len(gotNumbers) != n+1 || !slices.Equal(gotNumbers[:n], numbers) || gotNumbers[n] <= slices.Max(lostNumbers[1:]) {
		t.Errorf("the backup had %v, then there were %v, and now %v", numbers, lostNumbers, gotNumbers)
	}
}
