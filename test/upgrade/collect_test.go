package upgrade

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// counter is where jansen collects at a node.
type counter struct {
	*server
	pop3, imap, password string
}

// opens lets a node of this build listen for him from its next start on.
func (s *server) opens(password string) counter {
	c := counter{s, harness.FreeAddr(s.T, s.ip), harness.FreeAddr(s.T, s.ip), password}
	s.Args = []string{"--set", "mailbox.pop3.listen=" + c.pop3, "--set", "mailbox.imap.listen=" + c.imap}
	return c
}

// enter logs in by POP3, as soon as he is let.
func (c counter) enter() (in *harness.POP3Client) {
	c.T.Helper()
	harness.Retry(c.T, "jansen collects at "+c.Name(), func() error {
		if in = harness.DialPOP3(c.pop3, "jansen", c.password, harness.Timeout); in.Err != nil {
			in.Close()
		}
		return in.Err
	})
	c.T.Cleanup(func() { in.Close() })
	return in
}

func (c counter) identifiers() []string {
	c.T.Helper()
	in := c.enter()
	all := in.UIDs()
	if in.Command("QUIT"); in.Err != nil {
		c.T.Fatal(in.Err)
	}
	return all
}

// waiting is what IMAP says of his queue: UIDVALIDITY, and the UID of each message.
func (c counter) waiting() (numbers []int) {
	c.T.Helper()
	conn, err := net.Dial("tcp", c.imap)
	if err != nil {
		c.T.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(harness.Timeout))
	fmt.Fprintf(conn, "a LOGIN jansen %s\r\nb EXAMINE Waiting\r\nc UID FETCH 1:* (UID)\r\nd LOGOUT\r\n", c.password)
	said, _ := io.ReadAll(conn)
	for _, m := range regexp.MustCompile(`(?:UIDVALIDITY|\(UID) (\d+)`).FindAllSubmatch(said, -1) {
		n, _ := strconv.Atoi(string(m[1]))
		numbers = append(numbers, n)
	}
	if len(numbers) == 0 {
		c.T.Fatalf("IMAP says %q", said)
	}
	return numbers
}

func (s *server) gets(count int) {
	s.T.Helper()
	x := &sender{l: newLedger(), fleet: fleet{s}, rnd: rand.New(rand.NewPCG(1, 2))}
	defer x.hangUp()
	for range count {
		x.send()
	}
}

// Mail that an older release has taken is collected once all nodes know how. What a program remembers of it holds
// on every node, when one dies amid a QUIT, and in a cluster that is made of a backup.
func TestWhatProgramsRememberOutlivesNodesAndBackups(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	program(t, pageless)
	f := newFleet(t, 3, pageless)
	f.jansen(t, "127.0.0.1:1")
	secret, err := f[0].API.SetPassword(t.Context(), "jansen", "", wire.SetPassword{})
	if err != nil {
		t.Fatal(err)
	}
	if err := f[0].API.HoldQueue(t.Context(), "account/jansen", wire.QueueHold{Reason: "he collects"}); err != nil {
		t.Fatal(err)
	}
	f[0].gets(6)
	var at []counter
	for i, s := range f {
		at = append(at, s.opens(secret.Secret))
		if f.upgrade(t, s, this); i == 0 {
			in := harness.DialPOP3(at[0].pop3, "jansen", secret.Secret, harness.Timeout)
			in.Close()
			wantWords(t, fmt.Sprint(in.Err), "[SYS/TEMP]")
		}
	}
	all, numbers := at[0].identifiers(), at[0].waiting()
	if got := at[1].waiting(); !slices.Equal(got, numbers) || len(got) != 7 {
		t.Errorf("one node has the numbers %v, another %v", numbers, got)
	}

	// He is told that the first has gone, not the second; of the third he hears nothing.
	in := at[1].enter()
	in.Command("DELE 1")
	if in.Command("QUIT"); in.Err != nil {
		t.Fatal(in.Err)
	}
	in = at[1].enter()
	in.Command("DELE 1")
	second := harness.DialPOP3(at[2].pop3, "jansen", secret.Secret, harness.Timeout)
	second.Close()
	wantWords(t, fmt.Sprint(second.Err), "[IN-USE]")
	in.Close()
	in = at[1].enter()
	in.Command("DELE 2")
	in.Send("QUIT")
	f[1].Kill()
	in.ReadReply()
	left, gone := at[2].identifiers(), slices.Delete(slices.Clone(all[1:]), 1, 2)
	if !slices.Equal(left, gone) && (in.Err == nil || !slices.Equal(left, all[1:])) {
		t.Fatalf("of %v there are %v; his QUIT ended with %v", all, left, in.Err)
	}

	backup := filepath.Join(t.TempDir(), "backup")
	f[2].CLI("cluster", "backup", backup)
	numbers = at[2].waiting()
	f[2].gets(3)
	lost, lostNumbers := at[2].identifiers(), at[2].waiting()
	f[0].Kill()
	f[2].Kill()

	anew := newServer(t, 4).opens(secret.Secret)
	anew.CLI("cluster", "restore", backup, "--config", anew.Config)
	anew.Start()
	anew.gets(1)
	got, gotNumbers := anew.identifiers(), anew.waiting()
	if n := len(left); len(got) != n+1 || !slices.Equal(got[:n], left) || strings.Contains(fmt.Sprint(lost), got[n]) {
		t.Errorf("the backup had %v, then there were %v, and now %v", left, lost, got)
	}
	if n := len(numbers); len(gotNumbers) != n+1 || !slices.Equal(gotNumbers[:n], numbers) || gotNumbers[n] <= slices.Max(lostNumbers[1:]) {
		t.Errorf("the backup had %v, then there were %v, and now %v", numbers, lostNumbers, gotNumbers)
	}
}
